--
-- PostgreSQL database dump
--


-- Dumped from database version 15.18 (Debian 15.18-0+deb12u1)
-- Dumped by pg_dump version 15.18 (Debian 15.18-0+deb12u1)

SET statement_timeout = 0;
SET lock_timeout = 0;
SET idle_in_transaction_session_timeout = 0;
SET client_encoding = 'UTF8';
SET standard_conforming_strings = on;
SELECT pg_catalog.set_config('search_path', '', false);
SET check_function_bodies = false;
SET xmloption = content;
SET client_min_messages = warning;
SET row_security = off;

SET default_tablespace = '';

SET default_table_access_method = heap;

--
-- Name: tenure_lease; Type: TABLE; Schema: public; Owner: -
--

CREATE TABLE public.tenure_lease (
    election text NOT NULL COLLATE pg_catalog."C",
    revision bigint NOT NULL,
    token bigint NOT NULL,
    process bigint NOT NULL,
    session bigint NOT NULL,
    candidate text NOT NULL,
    value text NOT NULL,
    ttl_ms bigint NOT NULL,
    since timestamp with time zone NOT NULL,
    expires_at timestamp with time zone NOT NULL,
    reserved_for text,
    reserved_until timestamp with time zone
)
WITH (fillfactor='50');


--
-- Name: tenure_lease_line; Type: TABLE; Schema: public; Owner: -
--

CREATE TABLE public.tenure_lease_line (
    only_row boolean DEFAULT true NOT NULL,
    format integer NOT NULL,
    lineage text NOT NULL,
    quiet_until timestamp with time zone NOT NULL,
    longest_ms bigint NOT NULL,
    CONSTRAINT tenure_lease_line_only_row_check CHECK (only_row)
);


--
-- Name: tenure_lease_slots; Type: TABLE; Schema: public; Owner: -
--

CREATE TABLE public.tenure_lease_slots (
    election text NOT NULL COLLATE pg_catalog."C",
    slot text NOT NULL COLLATE pg_catalog."C",
    token bigint NOT NULL
);


--
-- Data for Name: tenure_lease; Type: TABLE DATA; Schema: public; Owner: -
--

INSERT INTO public.tenure_lease VALUES ('team/retried', 1798348031076429, 1798348031076428, 7404162692228099297, 1, 'recorder-1219-3847', 'recorder-1219-3847', 15000, '2026-12-27 05:07:11.076428+00', '1970-01-01 00:00:00+00', NULL, NULL);
INSERT INTO public.tenure_lease VALUES ('billing', 1798348023264395, 1798348023264394, 2247619319273829056, 1, 'recorder-1105-60fd', 'recorder-1105-60fd', 4800, '2026-12-27 05:07:03.264394+00', '1970-01-01 00:00:00+00', NULL, NULL);
INSERT INTO public.tenure_lease VALUES ('failed', 1798348023628095, 1798348023628094, -7953062571723461010, 1, 'recorder-1127-7516', 'recorder-1127-7516', 15000, '2026-12-27 05:07:03.628094+00', '1970-01-01 00:00:00+00', NULL, NULL);
INSERT INTO public.tenure_lease VALUES ('nightly', 1798348023994952, 1798348023994951, 8792292177727087081, 1, 'recorder-1148-1b2e', 'recorder-1148-1b2e', 15000, '2026-12-27 05:07:03.994951+00', '1970-01-01 00:00:00+00', NULL, NULL);
INSERT INTO public.tenure_lease VALUES ('team/report', 1798348029924206, 1798348029924205, -1502337582315577645, 1, 'recorder-1208-0c75', 'recorder-1208-0c75', 15000, '2026-12-27 05:07:09.924205+00', '1970-01-01 00:00:00+00', NULL, NULL);


--
-- Data for Name: tenure_lease_line; Type: TABLE DATA; Schema: public; Owner: -
--

INSERT INTO public.tenure_lease_line VALUES (true, 1, '7723845939400430645/00000001', '1970-01-01 00:00:00+00', 15000);


--
-- Data for Name: tenure_lease_slots; Type: TABLE DATA; Schema: public; Owner: -
--

INSERT INTO public.tenure_lease_slots VALUES ('nightly!runs', '{"format":1,"job":{"runs":[{"slot":"2026-12-17","attempt":1,"host":"recorder","token":1798348023432174,"started":1798348023454341,"ended":1798348023482323,"result":"succeeded"}],"last_success":{"slot":"2026-12-17","attempt":1,"host":"recorder","token":1798348023432174,"started":1798348023454341,"ended":1798348023482323,"result":"succeeded"},"first_started":1798348023454341}}', 0);
INSERT INTO public.tenure_lease_slots VALUES ('team/retried!runs', '{"format":1,"job":{"runs":[{"slot":"v1","attempt":1,"host":"recorder","token":1798348030029348,"started":1798348030034770,"ended":1798348030047284,"result":{"failed":{"code":1}}},{"slot":"v1","attempt":2,"host":"recorder","token":1798348031076428,"started":1798348031103643,"ended":1798348031135664,"result":{"failed":{"code":1}}}],"first_started":1798348030034770}}', 0);
INSERT INTO public.tenure_lease_slots VALUES ('failed!runs', '{"format":1,"job":{"runs":[{"slot":"2026-12-17","attempt":1,"host":"recorder","token":1798348023628094,"started":1798348023661932,"ended":1798348023683556,"result":{"failed":{"code":1}}}],"first_started":1798348023661932}}', 0);
INSERT INTO public.tenure_lease_slots VALUES ('failed', '2026-12-17 #000017983480236280942 recorder-1127-7516, user root, false !00001798348023628094>2026-12-17', 1798348023628094);
INSERT INTO public.tenure_lease_slots VALUES ('team/report!runs', '{"format":1,"job":{"runs":[{"slot":"v1","attempt":1,"host":"recorder","token":1798348024442688,"started":1798348024465962,"ended":1798348024498020,"result":{"failed":{"code":1}}},{"slot":"v1","attempt":2,"host":"recorder","token":1798348025521509,"started":1798348025535088,"ended":1798348025559188,"result":"succeeded"},{"slot":"v2","attempt":1,"host":"recorder","token":1798348025712553,"started":1798348025749756,"ended":null,"result":"lost"},{"slot":"v3","attempt":1,"host":"recorder","token":1798348028753835,"started":1798348028773945,"ended":1798348029791171,"result":"timed_out"},{"slot":"v4","attempt":1,"host":"recorder","token":1798348029924205,"started":1798348029935869,"ended":1798348029951138,"result":{"failed":{"signal":9}}}],"last_success":{"slot":"v1","attempt":2,"host":"recorder","token":1798348025521509,"started":1798348025535088,"ended":1798348025559188,"result":"succeeded"},"expect_every":{"secs":3153600000,"nanos":0},"first_started":1798348024465962}}', 0);
INSERT INTO public.tenure_lease_slots VALUES ('team/report', 'v4 #000017983480299242052 recorder-1208-0c75, user root, sh !00001798348029924205>v4', 1798348029924205);
INSERT INTO public.tenure_lease_slots VALUES ('nightly', '2026-12-17 #000017983480234321743 recorder-1116-7609, user root, true !00001798348023432174>2026-12-17', 1798348023432174);
INSERT INTO public.tenure_lease_slots VALUES ('team/retried', 'v1 #000017983480310764282 recorder-1219-3847, user root, false !00001798348031076428>v1', 1798348031076428);


--
-- Name: tenure_lease_line tenure_lease_line_pkey; Type: CONSTRAINT; Schema: public; Owner: -
--

ALTER TABLE ONLY public.tenure_lease_line
    ADD CONSTRAINT tenure_lease_line_pkey PRIMARY KEY (only_row);


--
-- Name: tenure_lease tenure_lease_pkey; Type: CONSTRAINT; Schema: public; Owner: -
--

ALTER TABLE ONLY public.tenure_lease
    ADD CONSTRAINT tenure_lease_pkey PRIMARY KEY (election);


--
-- Name: tenure_lease_slots tenure_lease_slots_pkey; Type: CONSTRAINT; Schema: public; Owner: -
--

ALTER TABLE ONLY public.tenure_lease_slots
    ADD CONSTRAINT tenure_lease_slots_pkey PRIMARY KEY (election);


--
-- Name: tenure_lease_process; Type: INDEX; Schema: public; Owner: -
--

CREATE INDEX tenure_lease_process ON public.tenure_lease USING btree (process, session);


--
-- PostgreSQL database dump complete
--


