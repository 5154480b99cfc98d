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

INSERT INTO public.tenure_lease VALUES ('billing', 1798791928543098, 1798791928543097, 2671038688348805504, 1, 'recorder-3137-a533', 'recorder-3137-a533', 4800, '2027-01-01 08:25:28.543097+00', '1970-01-01 00:00:00+00', NULL, NULL);
INSERT INTO public.tenure_lease VALUES ('team/retried', 1798791940404468, 1798791940404467, -1789790904155152439, 1, 'recorder-3269-13ee', 'recorder-3269-13ee', 15000, '2027-01-01 08:25:40.404467+00', '1970-01-01 00:00:00+00', NULL, NULL);
INSERT INTO public.tenure_lease VALUES ('failed', 1798791929111778, 1798791929111777, -2955892664593219964, 1, 'recorder-3159-137c', 'recorder-3159-137c', 15000, '2027-01-01 08:25:29.111777+00', '1970-01-01 00:00:00+00', NULL, NULL);
INSERT INTO public.tenure_lease VALUES ('nightly', 1798791929740885, 1798791929740884, -7537215864533926705, 1, 'recorder-3180-776a', 'recorder-3180-776a', 15000, '2027-01-01 08:25:29.740884+00', '1970-01-01 00:00:00+00', NULL, NULL);
INSERT INTO public.tenure_lease VALUES ('team/report!standby1', 0, 0, 6870390856641385539, 1, 'recorder-3230-17fd', 'recorder-3230-17fd', 0, '2027-01-01 08:25:34.91582+00', '1970-01-01 00:00:00+00', NULL, NULL);
INSERT INTO public.tenure_lease VALUES ('poll', 1798791949890118, 1798791949890117, -3737431727976409499, 1, 'recorder-3363-afab', 'recorder-3363-afab', 15000, '2027-01-01 08:25:49.890117+00', '1970-01-01 00:00:00+00', NULL, NULL);
INSERT INTO public.tenure_lease VALUES ('paused', 1798791958967623, 1798791958967622, 191469234647665807, 1, 'recorder-3690-2f13', 'recorder-3690-2f13', 15000, '2027-01-01 08:25:58.967622+00', '1970-01-01 00:00:00+00', NULL, NULL);
INSERT INTO public.tenure_lease VALUES ('team/report', 1798791938992648, 1798791938992647, -2434870374427469780, 1, 'recorder-3264-d4d1', '', 15000, '2027-01-01 08:25:38.992647+00', '1970-01-01 00:00:00+00', NULL, NULL);
INSERT INTO public.tenure_lease VALUES ('web', 1798791950472876, 1798791950472875, 3778072542207350183, 1, 'recorder-3384-c3b3', 'recorder-3384-c3b3', 4800, '2027-01-01 08:25:50.472875+00', '1970-01-01 00:00:00+00', NULL, NULL);
INSERT INTO public.tenure_lease VALUES ('shop/true-5125e8c0', 1798791952212055, 1798791952212054, -1475582260842928621, 1, 'recorder-3423-4180', 'recorder-3423-4180', 15000, '2027-01-01 08:25:52.212054+00', '1970-01-01 00:00:00+00', NULL, NULL);
INSERT INTO public.tenure_lease VALUES ('paused!paused', 0, 0, 0, 0, '', 'true', 0, '2027-01-01 08:25:59.149789+00', '1970-01-01 00:00:00+00', NULL, NULL);
INSERT INTO public.tenure_lease VALUES ('paused!standby1', 0, 0, -2225621843490714898, 1, 'recorder-3704-c84c', 'recorder-3704-c84c', 0, '2027-01-01 08:26:00.307535+00', '1970-01-01 00:00:00+00', NULL, NULL);
INSERT INTO public.tenure_lease VALUES ('flaky', 1798791954786382, 1798791954786381, 1283565089189771756, 1, 'recorder-3561-b7fe', 'recorder-3561-b7fe', 15000, '2027-01-01 08:25:54.786381+00', '1970-01-01 00:00:00+00', NULL, NULL);
INSERT INTO public.tenure_lease VALUES ('retired', 1798791955189329, 1798791955189328, -6936685492128438918, 1, 'recorder-3577-12c8', 'recorder-3577-12c8', 15000, '2027-01-01 08:25:55.189328+00', '1970-01-01 00:00:00+00', NULL, NULL);
INSERT INTO public.tenure_lease VALUES ('repaired', 1798791955700382, 1798791955700381, 4895070651470705691, 1, 'recorder-3597-d6b7', 'recorder-3597-d6b7', 15000, '2027-01-01 08:25:55.700381+00', '1970-01-01 00:00:00+00', NULL, NULL);
INSERT INTO public.tenure_lease VALUES ('dropped', 1798791958267544, 1798791958267543, -926338799972136373, 1, 'recorder-3660-3ead', 'recorder-3660-3ead', 15000, '2027-01-01 08:25:58.267543+00', '1970-01-01 00:00:00+00', NULL, NULL);
INSERT INTO public.tenure_lease VALUES ('moved', 1798791961794164, 1798791961794163, 7127558330802460905, 1, 'b', 'b', 4800, '2027-01-01 08:26:01.794163+00', '1970-01-01 00:00:00+00', NULL, NULL);
INSERT INTO public.tenure_lease VALUES ('moved!standby1', 0, 0, 7065795377470800209, 1, 'c', 'c', 59800, '2027-01-01 08:26:02.224822+00', '2027-01-01 08:27:02.024822+00', NULL, NULL);
INSERT INTO public.tenure_lease VALUES ('moved!standby2', 0, 0, 7127558330802460905, 1, 'b', 'b', 0, '2027-01-01 08:26:03.315714+00', '1970-01-01 00:00:00+00', NULL, NULL);
INSERT INTO public.tenure_lease VALUES ('moved!paused', 0, 0, 0, 0, '', 'false', 0, '2027-01-01 08:26:03.414354+00', '1970-01-01 00:00:00+00', NULL, NULL);


--
-- Data for Name: tenure_lease_line; Type: TABLE DATA; Schema: public; Owner: -
--

INSERT INTO public.tenure_lease_line VALUES (true, 1, '7725752494606330917/00000001', '1970-01-01 00:00:00+00', 15000);


--
-- Data for Name: tenure_lease_slots; Type: TABLE DATA; Schema: public; Owner: -
--

INSERT INTO public.tenure_lease_slots VALUES ('nightly!runs', '{"format":1,"job":{"expectations":{"follow_up":[1798791928801785,{}]},"first_started":1798791928841511,"last_success":{"attempt":1,"ended":1798791928879840,"host":"recorder","result":"succeeded","slot":"2026-12-17","started":1798791928841511,"token":1798791928801785},"runs":[{"attempt":1,"ended":1798791928879840,"host":"recorder","result":"succeeded","slot":"2026-12-17","started":1798791928841511,"token":1798791928801785}]}}', 0);
INSERT INTO public.tenure_lease_slots VALUES ('failed!runs', '{"format":1,"job":{"expectations":{"follow_up":[1798791929111777,{}]},"first_started":1798791929139079,"runs":[{"attempt":1,"ended":1798791929174323,"host":"recorder","result":{"failed":{"code":1}},"slot":"2026-12-17","started":1798791929139079,"token":1798791929111777}]}}', 0);
INSERT INTO public.tenure_lease_slots VALUES ('failed', '2026-12-17 #000017987919291117772 recorder-3159-137c, user root, false !00001798791929111777>2026-12-17', 1798791929111777);
INSERT INTO public.tenure_lease_slots VALUES ('nightly', '2026-12-17 #000017987919288017853 recorder-3148-876e, user root, true !00001798791928801785>2026-12-17', 1798791928801785);
INSERT INTO public.tenure_lease_slots VALUES ('team/report', 'v4 #000017987919362245432 recorder-3241-26f0, user root, sh !00001798791936224543>v4', 1798791936224543);
INSERT INTO public.tenure_lease_slots VALUES ('poll!runs', '{"format":1,"job":{"expect_every":{"nanos":0,"secs":3153600000},"expectations":{"follow_up":[1798791949890117,{"next_deadline":4952391949950717,"next_tick":1798791950000000}],"last_final":1798791944359599},"first_started":1798791944405703,"gaps":{"latest":[{"count":1,"first":1798791946000000,"last":1798791946000000,"until":1798791948000000}],"total":1},"last_success":{"attempt":1,"ended":1798791949950717,"host":"recorder","result":"succeeded","schedule":118019320,"slot":"2027-01-01T09:25:48.000+01:00","started":1798791949914840,"token":1798791949890117},"runs":[{"attempt":1,"ended":1798791944494682,"host":"recorder","result":"succeeded","schedule":118019320,"slot":"2027-01-01T09:25:44.000+01:00","started":1798791944405703,"token":1798791944359599},{"attempt":1,"ended":1798791949950717,"host":"recorder","result":"succeeded","schedule":118019320,"slot":"2027-01-01T09:25:48.000+01:00","started":1798791949914840,"token":1798791949890117}]}}', 0);
INSERT INTO public.tenure_lease_slots VALUES ('poll', '2027-01-01T08:25:48.000Z #000017987919498901173 recorder-3363-afab, user root, /bin/sh !00001798791949890117>2027-01-01T08:25:48.000Z', 1798791949890117);
INSERT INTO public.tenure_lease_slots VALUES ('team/report!runs', '{"format":1,"job":{"expect_every":{"nanos":0,"secs":3153600000},"expectations":{"follow_up":[1798791938992647,{}],"last_final":1798791936224543},"first_started":1798791930495463,"last_success":{"attempt":2,"ended":1798791931672228,"host":"recorder","result":"succeeded","slot":"v1","started":1798791931635418,"token":1798791931617533},"runs":[{"attempt":1,"ended":1798791930556589,"host":"recorder","result":{"failed":{"code":1}},"slot":"v1","started":1798791930495463,"token":1798791930456960},{"attempt":2,"ended":1798791931672228,"host":"recorder","result":"succeeded","slot":"v1","started":1798791931635418,"token":1798791931617533},{"attempt":1,"ended":null,"host":"recorder","result":"lost","slot":"v2","started":1798791931919044,"token":1798791931900655},{"attempt":1,"ended":1798791935953025,"host":"recorder","result":"timed_out","slot":"v3","started":1798791934933380,"token":1798791934910154},{"attempt":1,"ended":1798791936315807,"host":"recorder","result":{"failed":{"signal":9}},"slot":"v4","started":1798791936266780,"token":1798791936224543},{"attempt":1,"ended":1798791936788621,"host":"recorder","is_backfill":true,"result":"succeeded","slot":"v0","started":1798791936735180,"token":1798791936703212},{"attempt":1,"ended":1798791939010911,"host":"recorder","reason":"start_failed","result":{"failed":{"code":127}},"slot":"v5","started":1798791939010807,"token":1798791938992647}]}}', 0);
INSERT INTO public.tenure_lease_slots VALUES ('team/retried!runs', '{"format":1,"job":{"expectations":{"follow_up":[1798791940404467,{}]},"first_started":1798791939280219,"runs":[{"attempt":1,"ended":1798791939335769,"host":"recorder","result":{"failed":{"code":1}},"slot":"v1","started":1798791939280219,"token":1798791939235925},{"attempt":2,"ended":1798791940458661,"host":"recorder","result":{"failed":{"code":1}},"slot":"v1","started":1798791940427983,"token":1798791940404467}]}}', 0);
INSERT INTO public.tenure_lease_slots VALUES ('team/retried', 'v1 #000017987919404044672 recorder-3269-13ee, user root, false !00001798791940404467>v1', 1798791940404467);
INSERT INTO public.tenure_lease_slots VALUES ('shop/true-5125e8c0!runs', '{"format":1,"job":{"expect_every":{"nanos":0,"secs":3153600000},"expectations":{"follow_up":[1798791952212054,{"next_deadline":4952391952266615,"next_tick":1830294000000000}]},"first_started":1798791952230900,"last_success":{"attempt":1,"ended":1798791952266615,"host":"recorder","result":"succeeded","slot":"2020-01-01T00:00:00.000+01:00","started":1798791952230900,"token":1798791952212054},"runs":[{"attempt":1,"ended":1798791952266615,"host":"recorder","result":"succeeded","slot":"2020-01-01T00:00:00.000+01:00","started":1798791952230900,"token":1798791952212054}]}}', 0);
INSERT INTO public.tenure_lease_slots VALUES ('shop/true-5125e8c0', '2019-12-31T23:00:00.000Z #000017987919522120543 recorder-3423-4180, user root, /bin/sh !00001798791952212054>2019-12-31T23:00:00.000Z', 1798791952212054);
INSERT INTO public.tenure_lease_slots VALUES ('web!service', '{"format":1,"work":{"failures":[{"at":1798791950511071,"exit":{"code":3},"id":"recorder-3384-c3b3","reason":"crashed","sequence":1,"token":1798791950472875}],"service":{"failures":1,"last_exit":{"code":3},"restarts":1,"sequence":5,"since":1798791951732803,"state":"stopping","token":1798791950472875},"tenures":[{"cause":null,"ended":1798791951742416,"id":"recorder-3384-c3b3","reason":"resigned","started":1798791950479462,"token":1798791950472875}]}}', 0);
INSERT INTO public.tenure_lease_slots VALUES ('flaky', 'v11 #000017987919547863813 recorder-3561-b7fe, user root, test !00001798791954786381>v11', 1798791954786381);
INSERT INTO public.tenure_lease_slots VALUES ('retired', 'v1 #000017987919551893283 recorder-3577-12c8, user root, true !00001798791955189328>v1', 1798791955189328);
INSERT INTO public.tenure_lease_slots VALUES ('flaky!runs', '{"format":1,"job":{"dropped":{"count":2,"last":[1798791952905762,1798791952967370]},"expect_every":{"nanos":0,"secs":3153600000},"expectations":{"follow_up":[1798791954786381,{}],"last_final":1798791954606782},"first_started":1798791952673955,"last_success":{"attempt":1,"ended":1798791954840555,"host":"recorder","result":"succeeded","slot":"v11","started":1798791954816447,"token":1798791954786381},"runs":[{"attempt":1,"ended":1798791953437273,"host":"recorder","result":"succeeded","slot":"v04","started":1798791953401035,"token":1798791953382537},{"attempt":1,"ended":1798791953613729,"host":"recorder","result":"succeeded","slot":"v05","started":1798791953584209,"token":1798791953561498},{"attempt":1,"ended":1798791953808003,"host":"recorder","result":"succeeded","slot":"v06","started":1798791953769999,"token":1798791953747955},{"attempt":1,"ended":1798791954047382,"host":"recorder","result":"succeeded","slot":"v07","started":1798791954014265,"token":1798791953981830},{"attempt":1,"ended":1798791954243467,"host":"recorder","result":"succeeded","slot":"v08","started":1798791954211658,"token":1798791954199553},{"attempt":1,"ended":1798791954439444,"host":"recorder","result":"succeeded","slot":"v09","started":1798791954403165,"token":1798791954381849},{"attempt":1,"ended":1798791954668195,"host":"recorder","result":"succeeded","slot":"v10","started":1798791954630947,"token":1798791954606782},{"attempt":1,"ended":1798791954840555,"host":"recorder","result":"succeeded","slot":"v11","started":1798791954816447,"token":1798791954786381}]}}', 0);
INSERT INTO public.tenure_lease_slots VALUES ('repaired', 'v1 #000017987919557003812 recorder-3597-d6b7, user root, false !00001798791955700381>v1', 1798791955700381);
INSERT INTO public.tenure_lease_slots VALUES ('repaired!runs', '{"format":1,"job":{"expectations":{"acknowledged":1798791955700381,"follow_up":[1798791955700381,{}]},"first_started":1798791955720151,"runs":[{"attempt":1,"ended":1798791955740328,"host":"recorder","result":{"failed":{"code":1}},"slot":"v1","started":1798791955720151,"token":1798791955700381}]}}', 0);
INSERT INTO public.tenure_lease_slots VALUES ('dropped', '2027-01-01T08:25:58.000Z #000017987919582675433 recorder-3660-3ead, user root, /bin/sh !00001798791958267543>2027-01-01T08:25:58.000Z', 1798791958267543);
INSERT INTO public.tenure_lease_slots VALUES ('dropped!runs', '{"format":1,"job":{"expect_every":{"nanos":0,"secs":3153600000},"expectations":{"crontab":"edited","follow_up":[1798791958267543,{"next_deadline":4952391958326649,"next_tick":1798791960000000}],"removed":[1798791958267543,1798791958567299]},"first_started":1798791958295126,"last_success":{"attempt":1,"ended":1798791958326649,"host":"recorder","result":"succeeded","schedule":2706848921,"slot":"2027-01-01T08:25:58.000Z","started":1798791958295126,"token":1798791958267543},"runs":[{"attempt":1,"ended":1798791958326649,"host":"recorder","result":"succeeded","schedule":2706848921,"slot":"2027-01-01T08:25:58.000Z","started":1798791958295126,"token":1798791958267543}]}}', 0);
INSERT INTO public.tenure_lease_slots VALUES ('moved!service', '{"format":1,"work":{"service":{"failures":0,"last_exit":{"signal":15},"restarts":0,"sequence":3,"since":1798791963264000,"state":"stopping","token":1798791961794163},"tenures":[{"cause":null,"ended":1798791961783579,"id":"a","reason":"transferred","started":1798791960769367,"token":1798791960763006},{"cause":null,"ended":1798791963273474,"id":"b","reason":"evicted","started":1798791961806697,"token":1798791961794163}]}}', 0);
INSERT INTO public.tenure_lease_slots VALUES ('paused!runs', '{"format":1,"job":{"expectations":{"follow_up":[1798791958967622,{}]},"first_started":1798791958990964,"last_success":{"attempt":1,"ended":1798791959019164,"host":"recorder","result":"succeeded","slot":"v1","started":1798791958990964,"token":1798791958967622},"runs":[{"attempt":1,"ended":1798791959019164,"host":"recorder","result":"succeeded","slot":"v1","started":1798791958990964,"token":1798791958967622}]}}', 0);
INSERT INTO public.tenure_lease_slots VALUES ('paused', 'v1 #000017987919589676223 recorder-3690-2f13, user root, true !00001798791958967622>v1', 1798791958967622);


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


