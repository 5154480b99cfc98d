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

INSERT INTO public.tenure_lease VALUES ('team/report', 1798518826939944, 1798518826939943, 3561208094287908018, 1, 'recorder-1274-4933', '', 15000, '2026-12-29 04:33:46.939943+00', '1970-01-01 00:00:00+00', NULL, NULL);
INSERT INTO public.tenure_lease VALUES ('billing', 1798518819168203, 1798518819168202, 3036276524597796319, 1, 'recorder-1148-bf53', 'recorder-1148-bf53', 4800, '2026-12-29 04:33:39.168202+00', '1970-01-01 00:00:00+00', NULL, NULL);
INSERT INTO public.tenure_lease VALUES ('failed', 1798518819306010, 1798518819306009, -8989292294791514495, 1, 'recorder-1170-0a9f', 'recorder-1170-0a9f', 15000, '2026-12-29 04:33:39.306009+00', '1970-01-01 00:00:00+00', NULL, NULL);
INSERT INTO public.tenure_lease VALUES ('nightly', 1798518819451397, 1798518819451396, 8771836605935564781, 1, 'recorder-1191-94d2', 'recorder-1191-94d2', 15000, '2026-12-29 04:33:39.451396+00', '1970-01-01 00:00:00+00', NULL, NULL);
INSERT INTO public.tenure_lease VALUES ('team/retried', 1798518828025174, 1798518828025173, -5044816373116042709, 1, 'recorder-1279-8a2d', 'recorder-1279-8a2d', 15000, '2026-12-29 04:33:48.025173+00', '1970-01-01 00:00:00+00', NULL, NULL);


--
-- Data for Name: tenure_lease_line; Type: TABLE DATA; Schema: public; Owner: -
--

INSERT INTO public.tenure_lease_line VALUES (true, 1, '7724579506203677792/00000001', '1970-01-01 00:00:00+00', 15000);


--
-- Data for Name: tenure_lease_slots; Type: TABLE DATA; Schema: public; Owner: -
--

INSERT INTO public.tenure_lease_slots VALUES ('team/report!runs', '{"format":1,"job":{"expect_every":{"nanos":0,"secs":3153600000},"first_started":1798518819617402,"last_success":{"attempt":2,"ended":1798518820656405,"host":"recorder","result":"succeeded","slot":"v1","started":1798518820646103,"token":1798518820640037},"runs":[{"attempt":1,"ended":1798518819628187,"host":"recorder","result":{"failed":{"code":1}},"slot":"v1","started":1798518819617402,"token":1798518819610278},{"attempt":2,"ended":1798518820656405,"host":"recorder","result":"succeeded","slot":"v1","started":1798518820646103,"token":1798518820640037},{"attempt":1,"ended":null,"host":"recorder","result":"lost","slot":"v2","started":1798518820722292,"token":1798518820714053},{"attempt":1,"ended":1798518824731081,"host":"recorder","result":"timed_out","slot":"v3","started":1798518823727888,"token":1798518823722307},{"attempt":1,"ended":1798518824807125,"host":"recorder","result":{"failed":{"signal":9}},"slot":"v4","started":1798518824798295,"token":1798518824790292},{"attempt":1,"ended":1798518824897011,"host":"recorder","is_backfill":true,"result":"succeeded","slot":"v0","started":1798518824887925,"token":1798518824881700},{"attempt":1,"ended":1798518826943986,"host":"recorder","reason":"start_failed","result":{"failed":{"code":127}},"slot":"v5","started":1798518826943942,"token":1798518826939943}]}}', 0);
INSERT INTO public.tenure_lease_slots VALUES ('nightly!runs', '{"format":1,"job":{"first_started":1798518819245484,"last_success":{"attempt":1,"ended":1798518819254880,"host":"recorder","result":"succeeded","slot":"2026-12-17","started":1798518819245484,"token":1798518819238955},"runs":[{"attempt":1,"ended":1798518819254880,"host":"recorder","result":"succeeded","slot":"2026-12-17","started":1798518819245484,"token":1798518819238955}]}}', 0);
INSERT INTO public.tenure_lease_slots VALUES ('failed!runs', '{"format":1,"job":{"first_started":1798518819312564,"runs":[{"attempt":1,"ended":1798518819320076,"host":"recorder","result":{"failed":{"code":1}},"slot":"2026-12-17","started":1798518819312564,"token":1798518819306009}]}}', 0);
INSERT INTO public.tenure_lease_slots VALUES ('failed', '2026-12-17 #000017985188193060092 recorder-1170-0a9f, user root, false !00001798518819306009>2026-12-17', 1798518819306009);
INSERT INTO public.tenure_lease_slots VALUES ('nightly', '2026-12-17 #000017985188192389553 recorder-1159-3987, user root, true !00001798518819238955>2026-12-17', 1798518819238955);
INSERT INTO public.tenure_lease_slots VALUES ('team/report', 'v4 #000017985188247902922 recorder-1251-49a3, user root, sh !00001798518824790292>v4', 1798518824790292);
INSERT INTO public.tenure_lease_slots VALUES ('team/retried!runs', '{"format":1,"job":{"first_started":1798518827005039,"runs":[{"attempt":1,"ended":1798518827013684,"host":"recorder","result":{"failed":{"code":1}},"slot":"v1","started":1798518827005039,"token":1798518826996536},{"attempt":2,"ended":1798518828037972,"host":"recorder","result":{"failed":{"code":1}},"slot":"v1","started":1798518828029849,"token":1798518828025173}]}}', 0);
INSERT INTO public.tenure_lease_slots VALUES ('team/retried', 'v1 #000017985188280251732 recorder-1279-8a2d, user root, false !00001798518828025173>v1', 1798518828025173);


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


