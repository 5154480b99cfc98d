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

INSERT INTO public.tenure_lease VALUES ('billing', 1798735559225099, 1798735559225098, -782754507482557571, 1, 'recorder-2730-321a', 'recorder-2730-321a', 4800, '2026-12-31 16:45:59.225098+00', '1970-01-01 00:00:00+00', NULL, NULL);
INSERT INTO public.tenure_lease VALUES ('failed', 1798735559659262, 1798735559659261, 6464032347314911950, 1, 'recorder-2752-3344', 'recorder-2752-3344', 15000, '2026-12-31 16:45:59.659261+00', '1970-01-01 00:00:00+00', NULL, NULL);
INSERT INTO public.tenure_lease VALUES ('nightly', 1798735560343169, 1798735560343168, 8106662706845674467, 1, 'recorder-2773-85c4', 'recorder-2773-85c4', 15000, '2026-12-31 16:46:00.343168+00', '1970-01-01 00:00:00+00', NULL, NULL);
INSERT INTO public.tenure_lease VALUES ('team/report', 1798735569835629, 1798735569835628, -1010265876432372026, 1, 'recorder-2857-d1a4', '', 15000, '2026-12-31 16:46:09.835628+00', '1970-01-01 00:00:00+00', NULL, NULL);
INSERT INTO public.tenure_lease VALUES ('team/retried', 1798735571170727, 1798735571170726, 4858534671161595635, 1, 'recorder-2862-6cd5', 'recorder-2862-6cd5', 15000, '2026-12-31 16:46:11.170726+00', '1970-01-01 00:00:00+00', NULL, NULL);
INSERT INTO public.tenure_lease VALUES ('poll', 1798735579938360, 1798735579938359, -4709326492850286916, 1, 'recorder-2952-061b', 'recorder-2952-061b', 15000, '2026-12-31 16:46:19.938359+00', '1970-01-01 00:00:00+00', NULL, NULL);
INSERT INTO public.tenure_lease VALUES ('flaky', 1798735587259544, 1798735587259543, -1797699834603724226, 1, 'recorder-3151-8ae0', 'recorder-3151-8ae0', 15000, '2026-12-31 16:46:27.259543+00', '1970-01-01 00:00:00+00', NULL, NULL);
INSERT INTO public.tenure_lease VALUES ('web', 1798735580947578, 1798735580947577, -5709556368586901114, 1, 'recorder-2974-c63b', 'recorder-2974-c63b', 4800, '2026-12-31 16:46:20.947577+00', '1970-01-01 00:00:00+00', NULL, NULL);
INSERT INTO public.tenure_lease VALUES ('shop/true-5125e8c0', 1798735582902375, 1798735582902374, 4823805925017708709, 1, 'recorder-3013-3c45', 'recorder-3013-3c45', 15000, '2026-12-31 16:46:22.902374+00', '1970-01-01 00:00:00+00', NULL, NULL);
INSERT INTO public.tenure_lease VALUES ('retired', 1798735588059619, 1798735588059618, -6602408352940609990, 1, 'recorder-3167-87ae', 'recorder-3167-87ae', 15000, '2026-12-31 16:46:28.059618+00', '1970-01-01 00:00:00+00', NULL, NULL);


--
-- Data for Name: tenure_lease_line; Type: TABLE DATA; Schema: public; Owner: -
--

INSERT INTO public.tenure_lease_line VALUES (true, 1, '7725510387203234446/00000001', '1970-01-01 00:00:00+00', 15000);


--
-- Data for Name: tenure_lease_slots; Type: TABLE DATA; Schema: public; Owner: -
--

INSERT INTO public.tenure_lease_slots VALUES ('team/report!runs', '{"format":1,"job":{"expect_every":{"nanos":0,"secs":3153600000},"first_started":1798735561307114,"last_success":{"attempt":2,"ended":1798735562538904,"host":"recorder","result":"succeeded","slot":"v1","started":1798735562465947,"token":1798735562435529},"runs":[{"attempt":1,"ended":1798735561383244,"host":"recorder","result":{"failed":{"code":1}},"slot":"v1","started":1798735561307114,"token":1798735561272997},{"attempt":2,"ended":1798735562538904,"host":"recorder","result":"succeeded","slot":"v1","started":1798735562465947,"token":1798735562435529},{"attempt":1,"ended":null,"host":"recorder","result":"lost","slot":"v2","started":1798735562781853,"token":1798735562749816},{"attempt":1,"ended":1798735566819220,"host":"recorder","result":"timed_out","slot":"v3","started":1798735565797878,"token":1798735565761181},{"attempt":1,"ended":1798735567178521,"host":"recorder","result":{"failed":{"signal":9}},"slot":"v4","started":1798735567117827,"token":1798735567063067},{"attempt":1,"ended":1798735567646125,"host":"recorder","is_backfill":true,"result":"succeeded","slot":"v0","started":1798735567601842,"token":1798735567575791},{"attempt":1,"ended":1798735569848157,"host":"recorder","reason":"start_failed","result":{"failed":{"code":127}},"slot":"v5","started":1798735569848039,"token":1798735569835628}]}}', 0);
INSERT INTO public.tenure_lease_slots VALUES ('nightly!runs', '{"format":1,"job":{"first_started":1798735559452588,"last_success":{"attempt":1,"ended":1798735559484110,"host":"recorder","result":"succeeded","slot":"2026-12-17","started":1798735559452588,"token":1798735559423381},"runs":[{"attempt":1,"ended":1798735559484110,"host":"recorder","result":"succeeded","slot":"2026-12-17","started":1798735559452588,"token":1798735559423381}]}}', 0);
INSERT INTO public.tenure_lease_slots VALUES ('failed!runs', '{"format":1,"job":{"first_started":1798735559682303,"runs":[{"attempt":1,"ended":1798735559728881,"host":"recorder","result":{"failed":{"code":1}},"slot":"2026-12-17","started":1798735559682303,"token":1798735559659261}]}}', 0);
INSERT INTO public.tenure_lease_slots VALUES ('failed', '2026-12-17 #000017987355596592612 recorder-2752-3344, user root, false !00001798735559659261>2026-12-17', 1798735559659261);
INSERT INTO public.tenure_lease_slots VALUES ('nightly', '2026-12-17 #000017987355594233813 recorder-2741-4e57, user root, true !00001798735559423381>2026-12-17', 1798735559423381);
INSERT INTO public.tenure_lease_slots VALUES ('web!service', '{"format":1,"work":{"failures":[{"at":1798735580988229,"exit":{"code":3},"id":"recorder-2974-c63b","reason":"crashed","sequence":1,"token":1798735580947577}],"service":{"failures":1,"last_exit":{"signal":15},"restarts":1,"sequence":6,"since":1798735582263060,"state":"stopping","token":1798735580947577}}}', 0);
INSERT INTO public.tenure_lease_slots VALUES ('poll!runs', '{"format":1,"job":{"expect_every":{"nanos":0,"secs":3153600000},"first_started":1798735574469533,"gaps":{"latest":[{"count":1,"first":1798735576000000,"last":1798735576000000,"until":1798735578000000}],"total":1},"last_success":{"attempt":1,"ended":1798735580053571,"host":"recorder","result":"succeeded","schedule":118019320,"slot":"2026-12-31T17:46:18.000+01:00","started":1798735579989197,"token":1798735579938359},"runs":[{"attempt":1,"ended":1798735574534312,"host":"recorder","result":"succeeded","schedule":118019320,"slot":"2026-12-31T17:46:14.000+01:00","started":1798735574469533,"token":1798735574423657},{"attempt":1,"ended":1798735580053571,"host":"recorder","result":"succeeded","schedule":118019320,"slot":"2026-12-31T17:46:18.000+01:00","started":1798735579989197,"token":1798735579938359}]}}', 0);
INSERT INTO public.tenure_lease_slots VALUES ('poll', '2026-12-31T16:46:18.000Z #000017987355799383593 recorder-2952-061b, user root, /bin/sh !00001798735579938359>2026-12-31T16:46:18.000Z', 1798735579938359);
INSERT INTO public.tenure_lease_slots VALUES ('team/report', 'v4 #000017987355670630672 recorder-2834-3763, user root, sh !00001798735567063067>v4', 1798735567063067);
INSERT INTO public.tenure_lease_slots VALUES ('team/retried!runs', '{"format":1,"job":{"first_started":1798735570081798,"runs":[{"attempt":1,"ended":1798735570120714,"host":"recorder","result":{"failed":{"code":1}},"slot":"v1","started":1798735570081798,"token":1798735570040492},{"attempt":2,"ended":1798735571267743,"host":"recorder","result":{"failed":{"code":1}},"slot":"v1","started":1798735571225579,"token":1798735571170726}]}}', 0);
INSERT INTO public.tenure_lease_slots VALUES ('team/retried', 'v1 #000017987355711707262 recorder-2862-6cd5, user root, false !00001798735571170726>v1', 1798735571170726);
INSERT INTO public.tenure_lease_slots VALUES ('shop/true-5125e8c0!runs', '{"format":1,"job":{"expect_every":{"nanos":0,"secs":3153600000},"first_started":1798735582929533,"last_success":{"attempt":1,"ended":1798735582993648,"host":"recorder","result":"succeeded","slot":"2020-01-01T00:00:00.000+01:00","started":1798735582929533,"token":1798735582902374},"runs":[{"attempt":1,"ended":1798735582993648,"host":"recorder","result":"succeeded","slot":"2020-01-01T00:00:00.000+01:00","started":1798735582929533,"token":1798735582902374}]}}', 0);
INSERT INTO public.tenure_lease_slots VALUES ('shop/true-5125e8c0', '2019-12-31T23:00:00.000Z #000017987355829023743 recorder-3013-3c45, user root, /bin/sh !00001798735582902374>2019-12-31T23:00:00.000Z', 1798735582902374);
INSERT INTO public.tenure_lease_slots VALUES ('flaky', 'v11 #000017987355872595433 recorder-3151-8ae0, user root, test !00001798735587259543>v11', 1798735587259543);
INSERT INTO public.tenure_lease_slots VALUES ('flaky!runs', '{"format":1,"job":{"dropped":{"count":2,"last":[1798735584500789,1798735584603562]},"expect_every":{"nanos":0,"secs":3153600000},"first_started":1798735584017929,"last_success":{"attempt":1,"ended":1798735587347457,"host":"recorder","result":"succeeded","slot":"v11","started":1798735587292562,"token":1798735587259543},"runs":[{"attempt":1,"ended":1798735585170054,"host":"recorder","result":"succeeded","slot":"v04","started":1798735585129837,"token":1798735585089366},{"attempt":1,"ended":1798735585452964,"host":"recorder","result":"succeeded","slot":"v05","started":1798735585413993,"token":1798735585372545},{"attempt":1,"ended":1798735585710403,"host":"recorder","result":"succeeded","slot":"v06","started":1798735585669714,"token":1798735585643817},{"attempt":1,"ended":1798735586021164,"host":"recorder","result":"succeeded","slot":"v07","started":1798735585978570,"token":1798735585954134},{"attempt":1,"ended":1798735586339008,"host":"recorder","result":"succeeded","slot":"v08","started":1798735586296712,"token":1798735586246112},{"attempt":1,"ended":1798735586670790,"host":"recorder","result":"succeeded","slot":"v09","started":1798735586617829,"token":1798735586582482},{"attempt":1,"ended":1798735587013536,"host":"recorder","result":"succeeded","slot":"v10","started":1798735586957900,"token":1798735586919915},{"attempt":1,"ended":1798735587347457,"host":"recorder","result":"succeeded","slot":"v11","started":1798735587292562,"token":1798735587259543}]}}', 0);
INSERT INTO public.tenure_lease_slots VALUES ('retired', 'v1 #000017987355880596183 recorder-3167-87ae, user root, true !00001798735588059618>v1', 1798735588059618);
INSERT INTO public.tenure_lease_slots VALUES ('!forgotten 1798735588.315739 1012', '', 0);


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


