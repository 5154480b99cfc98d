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

INSERT INTO public.tenure_lease VALUES ('billing', 1798692326865837, 1798692326865836, -6226774981273194416, 1, 'recorder-1849-6b6d', 'recorder-1849-6b6d', 4800, '2026-12-31 04:45:26.865836+00', '1970-01-01 00:00:00+00', NULL, NULL);
INSERT INTO public.tenure_lease VALUES ('failed', 1798692327410254, 1798692327410253, 8702770147038984658, 1, 'recorder-1871-80c7', 'recorder-1871-80c7', 15000, '2026-12-31 04:45:27.410253+00', '1970-01-01 00:00:00+00', NULL, NULL);
INSERT INTO public.tenure_lease VALUES ('nightly', 1798692327887794, 1798692327887793, -2801121220028227133, 1, 'recorder-1892-e638', 'recorder-1892-e638', 15000, '2026-12-31 04:45:27.887793+00', '1970-01-01 00:00:00+00', NULL, NULL);
INSERT INTO public.tenure_lease VALUES ('team/report', 1798692336915913, 1798692336915912, -4169142782389126483, 1, 'recorder-1976-91f3', '', 15000, '2026-12-31 04:45:36.915912+00', '1970-01-01 00:00:00+00', NULL, NULL);
INSERT INTO public.tenure_lease VALUES ('team/retried', 1798692338137259, 1798692338137258, -6577613661765956497, 1, 'recorder-1981-6fb9', 'recorder-1981-6fb9', 15000, '2026-12-31 04:45:38.137258+00', '1970-01-01 00:00:00+00', NULL, NULL);
INSERT INTO public.tenure_lease VALUES ('poll', 1798692345568966, 1798692345568965, 5261281709490756889, 1, 'recorder-2064-41d9', 'recorder-2064-41d9', 15000, '2026-12-31 04:45:45.568965+00', '1970-01-01 00:00:00+00', NULL, NULL);
INSERT INTO public.tenure_lease VALUES ('web', 1798692346078185, 1798692346078184, 2179703108602322487, 1, 'recorder-2086-ee29', 'recorder-2086-ee29', 4800, '2026-12-31 04:45:46.078184+00', '1970-01-01 00:00:00+00', NULL, NULL);
INSERT INTO public.tenure_lease VALUES ('shop/true-5125e8c0', 1798692347935447, 1798692347935446, 1955907106231657713, 1, 'recorder-2133-84a7', 'recorder-2133-84a7', 15000, '2026-12-31 04:45:47.935446+00', '1970-01-01 00:00:00+00', NULL, NULL);


--
-- Data for Name: tenure_lease_line; Type: TABLE DATA; Schema: public; Owner: -
--

INSERT INTO public.tenure_lease_line VALUES (true, 1, '7725324708258567965/00000001', '1970-01-01 00:00:00+00', 15000);


--
-- Data for Name: tenure_lease_slots; Type: TABLE DATA; Schema: public; Owner: -
--

INSERT INTO public.tenure_lease_slots VALUES ('team/report!runs', '{"format":1,"job":{"expect_every":{"nanos":0,"secs":3153600000},"first_started":1798692328455731,"last_success":{"attempt":2,"ended":1798692329646570,"host":"recorder","result":"succeeded","slot":"v1","started":1798692329602994,"token":1798692329570349},"runs":[{"attempt":1,"ended":1798692328507054,"host":"recorder","result":{"failed":{"code":1}},"slot":"v1","started":1798692328455731,"token":1798692328438661},{"attempt":2,"ended":1798692329646570,"host":"recorder","result":"succeeded","slot":"v1","started":1798692329602994,"token":1798692329570349},{"attempt":1,"ended":null,"host":"recorder","result":"lost","slot":"v2","started":1798692329929581,"token":1798692329900720},{"attempt":1,"ended":1798692333988637,"host":"recorder","result":"timed_out","slot":"v3","started":1798692332973578,"token":1798692332923195},{"attempt":1,"ended":1798692334245411,"host":"recorder","result":{"failed":{"signal":9}},"slot":"v4","started":1798692334186069,"token":1798692334168638},{"attempt":1,"ended":1798692334774817,"host":"recorder","is_backfill":true,"result":"succeeded","slot":"v0","started":1798692334740156,"token":1798692334707827},{"attempt":1,"ended":1798692336925517,"host":"recorder","reason":"start_failed","result":{"failed":{"code":127}},"slot":"v5","started":1798692336925428,"token":1798692336915912}]}}', 0);
INSERT INTO public.tenure_lease_slots VALUES ('nightly!runs', '{"format":1,"job":{"first_started":1798692327130917,"last_success":{"attempt":1,"ended":1798692327177571,"host":"recorder","result":"succeeded","slot":"2026-12-17","started":1798692327130917,"token":1798692327093110},"runs":[{"attempt":1,"ended":1798692327177571,"host":"recorder","result":"succeeded","slot":"2026-12-17","started":1798692327130917,"token":1798692327093110}]}}', 0);
INSERT INTO public.tenure_lease_slots VALUES ('failed!runs', '{"format":1,"job":{"first_started":1798692327429461,"runs":[{"attempt":1,"ended":1798692327452385,"host":"recorder","result":{"failed":{"code":1}},"slot":"2026-12-17","started":1798692327429461,"token":1798692327410253}]}}', 0);
INSERT INTO public.tenure_lease_slots VALUES ('failed', '2026-12-17 #000017986923274102532 recorder-1871-80c7, user root, false !00001798692327410253>2026-12-17', 1798692327410253);
INSERT INTO public.tenure_lease_slots VALUES ('nightly', '2026-12-17 #000017986923270931103 recorder-1860-61ba, user root, true !00001798692327093110>2026-12-17', 1798692327093110);
INSERT INTO public.tenure_lease_slots VALUES ('web!service', '{"format":1,"work":{"failures":[{"at":1798692346103670,"exit":{"code":3},"id":"recorder-2086-ee29","reason":"crashed","sequence":1,"token":1798692346078184}],"service":{"failures":1,"last_exit":{"code":3},"restarts":1,"sequence":5,"since":1798692347448424,"state":"stopping","token":1798692346078184}}}', 0);
INSERT INTO public.tenure_lease_slots VALUES ('poll!runs', '{"format":1,"job":{"expect_every":{"nanos":0,"secs":3153600000},"first_started":1798692340245774,"gaps":{"latest":[{"count":1,"first":1798692342000000,"last":1798692342000000,"until":1798692344000000}],"total":1},"last_success":{"attempt":1,"ended":1798692345616088,"host":"recorder","result":"succeeded","schedule":118019320,"slot":"2026-12-31T05:45:44.000+01:00","started":1798692345592512,"token":1798692345568965},"runs":[{"attempt":1,"ended":1798692340274076,"host":"recorder","result":"succeeded","schedule":118019320,"slot":"2026-12-31T05:45:40.000+01:00","started":1798692340245774,"token":1798692340202699},{"attempt":1,"ended":1798692345616088,"host":"recorder","result":"succeeded","schedule":118019320,"slot":"2026-12-31T05:45:44.000+01:00","started":1798692345592512,"token":1798692345568965}]}}', 0);
INSERT INTO public.tenure_lease_slots VALUES ('poll', '2026-12-31T04:45:44.000Z #000017986923455689653 recorder-2064-41d9, user root, /bin/sh !00001798692345568965>2026-12-31T04:45:44.000Z', 1798692345568965);
INSERT INTO public.tenure_lease_slots VALUES ('team/report', 'v4 #000017986923341686382 recorder-1953-12d4, user root, sh !00001798692334168638>v4', 1798692334168638);
INSERT INTO public.tenure_lease_slots VALUES ('team/retried!runs', '{"format":1,"job":{"first_started":1798692337092838,"runs":[{"attempt":1,"ended":1798692337117977,"host":"recorder","result":{"failed":{"code":1}},"slot":"v1","started":1798692337092838,"token":1798692337072793},{"attempt":2,"ended":1798692338174067,"host":"recorder","result":{"failed":{"code":1}},"slot":"v1","started":1798692338151589,"token":1798692338137258}]}}', 0);
INSERT INTO public.tenure_lease_slots VALUES ('team/retried', 'v1 #000017986923381372582 recorder-1981-6fb9, user root, false !00001798692338137258>v1', 1798692338137258);
INSERT INTO public.tenure_lease_slots VALUES ('shop/true-5125e8c0!runs', '{"format":1,"job":{"expect_every":{"nanos":0,"secs":3153600000},"first_started":1798692347952496,"last_success":{"attempt":1,"ended":1798692347969664,"host":"recorder","result":"succeeded","slot":"2020-01-01T00:00:00.000+01:00","started":1798692347952496,"token":1798692347935446},"runs":[{"attempt":1,"ended":1798692347969664,"host":"recorder","result":"succeeded","slot":"2020-01-01T00:00:00.000+01:00","started":1798692347952496,"token":1798692347935446}]}}', 0);
INSERT INTO public.tenure_lease_slots VALUES ('shop/true-5125e8c0', '2019-12-31T23:00:00.000Z #000017986923479354463 recorder-2133-84a7, user root, /bin/sh !00001798692347935446>2019-12-31T23:00:00.000Z', 1798692347935446);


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


