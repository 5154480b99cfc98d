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

INSERT INTO public.tenure_lease VALUES ('billing', 1798621263874610, 1798621263874609, 7313762346862033517, 1, 'recorder-1529-caa4', 'recorder-1529-caa4', 4800, '2026-12-30 09:01:03.874609+00', '1970-01-01 00:00:00+00', NULL, NULL);
INSERT INTO public.tenure_lease VALUES ('team/report', 1798621272250220, 1798621272250219, 369516206016466605, 1, 'recorder-1656-3b5e', '', 15000, '2026-12-30 09:01:12.250219+00', '1970-01-01 00:00:00+00', NULL, NULL);
INSERT INTO public.tenure_lease VALUES ('failed', 1798621264078026, 1798621264078025, 2712210217926227920, 1, 'recorder-1551-25e5', 'recorder-1551-25e5', 15000, '2026-12-30 09:01:04.078025+00', '1970-01-01 00:00:00+00', NULL, NULL);
INSERT INTO public.tenure_lease VALUES ('nightly', 1798621264332191, 1798621264332190, -5790939847438738368, 1, 'recorder-1572-6b1e', 'recorder-1572-6b1e', 15000, '2026-12-30 09:01:04.33219+00', '1970-01-01 00:00:00+00', NULL, NULL);
INSERT INTO public.tenure_lease VALUES ('team/retried', 1798621273399816, 1798621273399815, -1328189373972182645, 1, 'recorder-1661-aaff', 'recorder-1661-aaff', 15000, '2026-12-30 09:01:13.399815+00', '1970-01-01 00:00:00+00', NULL, NULL);
INSERT INTO public.tenure_lease VALUES ('poll', 1798621281310553, 1798621281310552, -5490171267304121489, 1, 'recorder-1764-d308', 'recorder-1764-d308', 15000, '2026-12-30 09:01:21.310552+00', '1970-01-01 00:00:00+00', NULL, NULL);


--
-- Data for Name: tenure_lease_line; Type: TABLE DATA; Schema: public; Owner: -
--

INSERT INTO public.tenure_lease_line VALUES (true, 1, '7725019500214945245/00000001', '1970-01-01 00:00:00+00', 15000);


--
-- Data for Name: tenure_lease_slots; Type: TABLE DATA; Schema: public; Owner: -
--

INSERT INTO public.tenure_lease_slots VALUES ('team/report!runs', '{"format":1,"job":{"expect_every":{"nanos":0,"secs":3153600000},"first_started":1798621264636628,"last_success":{"attempt":2,"ended":1798621265708652,"host":"recorder","result":"succeeded","slot":"v1","started":1798621265692783,"token":1798621265668045},"runs":[{"attempt":1,"ended":1798621264650508,"host":"recorder","result":{"failed":{"code":1}},"slot":"v1","started":1798621264636628,"token":1798621264623788},{"attempt":2,"ended":1798621265708652,"host":"recorder","result":"succeeded","slot":"v1","started":1798621265692783,"token":1798621265668045},{"attempt":1,"ended":null,"host":"recorder","result":"lost","slot":"v2","started":1798621265836320,"token":1798621265820351},{"attempt":1,"ended":1798621269842450,"host":"recorder","result":"timed_out","slot":"v3","started":1798621268838801,"token":1798621268831456},{"attempt":1,"ended":1798621270007979,"host":"recorder","result":{"failed":{"signal":9}},"slot":"v4","started":1798621269996923,"token":1798621269984637},{"attempt":1,"ended":1798621270155681,"host":"recorder","is_backfill":true,"result":"succeeded","slot":"v0","started":1798621270143321,"token":1798621270132096},{"attempt":1,"ended":1798621272259437,"host":"recorder","reason":"start_failed","result":{"failed":{"code":127}},"slot":"v5","started":1798621272259353,"token":1798621272250219}]}}', 0);
INSERT INTO public.tenure_lease_slots VALUES ('nightly!runs', '{"format":1,"job":{"first_started":1798621263976225,"last_success":{"attempt":1,"ended":1798621263986550,"host":"recorder","result":"succeeded","slot":"2026-12-17","started":1798621263976225,"token":1798621263964805},"runs":[{"attempt":1,"ended":1798621263986550,"host":"recorder","result":"succeeded","slot":"2026-12-17","started":1798621263976225,"token":1798621263964805}]}}', 0);
INSERT INTO public.tenure_lease_slots VALUES ('failed!runs', '{"format":1,"job":{"first_started":1798621264096285,"runs":[{"attempt":1,"ended":1798621264110627,"host":"recorder","result":{"failed":{"code":1}},"slot":"2026-12-17","started":1798621264096285,"token":1798621264078025}]}}', 0);
INSERT INTO public.tenure_lease_slots VALUES ('failed', '2026-12-17 #000017986212640780252 recorder-1551-25e5, user root, false !00001798621264078025>2026-12-17', 1798621264078025);
INSERT INTO public.tenure_lease_slots VALUES ('nightly', '2026-12-17 #000017986212639648053 recorder-1540-b81a, user root, true !00001798621263964805>2026-12-17', 1798621263964805);
INSERT INTO public.tenure_lease_slots VALUES ('poll!runs', '{"format":1,"job":{"expect_every":{"nanos":0,"secs":3153600000},"first_started":1798621276103793,"gaps":{"latest":[{"count":1,"first":1798621278000000,"last":1798621278000000,"until":1798621280000000}],"total":1},"last_success":{"attempt":1,"ended":1798621281366716,"host":"recorder","result":"succeeded","schedule":118019320,"slot":"2026-12-30T10:01:20.000+01:00","started":1798621281350146,"token":1798621281310552},"runs":[{"attempt":1,"ended":1798621276122795,"host":"recorder","result":"succeeded","schedule":118019320,"slot":"2026-12-30T10:01:16.000+01:00","started":1798621276103793,"token":1798621276091735},{"attempt":1,"ended":1798621281366716,"host":"recorder","result":"succeeded","schedule":118019320,"slot":"2026-12-30T10:01:20.000+01:00","started":1798621281350146,"token":1798621281310552}]}}', 0);
INSERT INTO public.tenure_lease_slots VALUES ('poll', '2026-12-30T09:01:20.000Z #000017986212813105523 recorder-1764-d308, user root, /bin/sh !00001798621281310552>2026-12-30T09:01:20.000Z', 1798621281310552);
INSERT INTO public.tenure_lease_slots VALUES ('team/report', 'v4 #000017986212699846372 recorder-1633-9716, user root, sh !00001798621269984637>v4', 1798621269984637);
INSERT INTO public.tenure_lease_slots VALUES ('team/retried!runs', '{"format":1,"job":{"first_started":1798621272374754,"runs":[{"attempt":1,"ended":1798621272385579,"host":"recorder","result":{"failed":{"code":1}},"slot":"v1","started":1798621272374754,"token":1798621272361153},{"attempt":2,"ended":1798621273517448,"host":"recorder","result":{"failed":{"code":1}},"slot":"v1","started":1798621273488711,"token":1798621273399815}]}}', 0);
INSERT INTO public.tenure_lease_slots VALUES ('team/retried', 'v1 #000017986212733998152 recorder-1661-aaff, user root, false !00001798621273399815>v1', 1798621273399815);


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


