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

INSERT INTO public.tenure_lease VALUES ('billing', 1798849674295211, 1798849674295210, 5074562873037231861, 1, 'recorder-3393-ef52', 'recorder-3393-ef52', 4800, '2027-01-02 00:27:54.29521+00', '1970-01-01 00:00:00+00', NULL, NULL);
INSERT INTO public.tenure_lease VALUES ('failed', 1798849675365628, 1798849675365627, -3280011943565992079, 1, 'recorder-3414-47df', 'recorder-3414-47df', 15000, '2027-01-02 00:27:55.365627+00', '1970-01-01 00:00:00+00', NULL, NULL);
INSERT INTO public.tenure_lease VALUES ('nightly', 1798849677113537, 1798849677113536, -4334583480948813789, 1, 'recorder-3433-dd81', 'recorder-3433-dd81', 15000, '2027-01-02 00:27:57.113536+00', '1970-01-01 00:00:00+00', NULL, NULL);
INSERT INTO public.tenure_lease VALUES ('team/report!standby1', 0, 0, -138755805151063915, 1, 'recorder-3479-5299', 'recorder-3479-5299', 0, '2027-01-02 00:28:04.440621+00', '1970-01-01 00:00:00+00', NULL, NULL);
INSERT INTO public.tenure_lease VALUES ('team/report', 1798849689604919, 1798849689604918, 4340574595557868359, 1, 'recorder-3511-75c6', '', 15000, '2027-01-02 00:28:09.604918+00', '1970-01-01 00:00:00+00', NULL, NULL);
INSERT INTO public.tenure_lease VALUES ('team/retried', 1798849691644464, 1798849691644463, -2087541614261590023, 1, 'recorder-3516-cb8f', 'recorder-3516-cb8f', 15000, '2027-01-02 00:28:11.644463+00', '1970-01-01 00:00:00+00', NULL, NULL);
INSERT INTO public.tenure_lease VALUES ('!failover', 0, 0, 0, 0, '', '7726000509097610531/00000001 1798849761486431', 0, '2027-01-02 00:29:06.486431+00', '1970-01-01 00:00:00+00', NULL, NULL);
INSERT INTO public.tenure_lease VALUES ('poll', 1798849706717119, 1798849706717118, 4686585278249967338, 1, 'recorder-3599-a5ef', 'recorder-3599-a5ef', 15000, '2027-01-02 00:28:26.717118+00', '1970-01-01 00:00:00+00', NULL, NULL);
INSERT INTO public.tenure_lease VALUES ('web', 1798849709094389, 1798849709094388, 4317043112690680711, 1, 'recorder-3624-8a7d', 'recorder-3624-8a7d', 4800, '2027-01-02 00:28:29.094388+00', '1970-01-01 00:00:00+00', NULL, NULL);
INSERT INTO public.tenure_lease VALUES ('shop/true-5125e8c0', 1798849712425722, 1798849712425721, 79137081732216989, 1, 'recorder-3663-f2af', 'recorder-3663-f2af', 15000, '2027-01-02 00:28:32.425721+00', '1970-01-01 00:00:00+00', NULL, NULL);
INSERT INTO public.tenure_lease VALUES ('flaky', 1798849719647222, 1798849719647221, -1711327703575410758, 1, 'recorder-3790-ed2b', 'recorder-3790-ed2b', 15000, '2027-01-02 00:28:39.647221+00', '1970-01-01 00:00:00+00', NULL, NULL);
INSERT INTO public.tenure_lease VALUES ('retired', 1798849721274342, 1798849721274341, -706783560013449764, 1, 'recorder-3805-c087', 'recorder-3805-c087', 15000, '2027-01-02 00:28:41.274341+00', '1970-01-01 00:00:00+00', NULL, NULL);
INSERT INTO public.tenure_lease VALUES ('repaired', 1798849724405467, 1798849724405466, 2164451497696378396, 1, 'recorder-3824-0820', 'recorder-3824-0820', 15000, '2027-01-02 00:28:44.405466+00', '1970-01-01 00:00:00+00', NULL, NULL);
INSERT INTO public.tenure_lease VALUES ('dropped', 1798849729305104, 1798849729305103, -310009219717127745, 1, 'recorder-3854-e776', 'recorder-3854-e776', 15000, '2027-01-02 00:28:49.305103+00', '1970-01-01 00:00:00+00', NULL, NULL);
INSERT INTO public.tenure_lease VALUES ('kept', 1798849733289180, 1798849733289179, 7813320786237085267, 1, 'recorder-3888-dfcd', 'recorder-3888-dfcd', 15000, '2027-01-02 00:28:53.289179+00', '1970-01-01 00:00:00+00', NULL, NULL);
INSERT INTO public.tenure_lease VALUES ('paused', 1798849735069556, 1798849735069555, -3191400259435191688, 1, 'recorder-3907-d6f5', 'recorder-3907-d6f5', 15000, '2027-01-02 00:28:55.069555+00', '1970-01-01 00:00:00+00', NULL, NULL);
INSERT INTO public.tenure_lease VALUES ('paused!paused', 0, 0, 0, 0, '', 'true', 0, '2027-01-02 00:28:55.969825+00', '1970-01-01 00:00:00+00', NULL, NULL);
INSERT INTO public.tenure_lease VALUES ('paused!standby1', 0, 0, -2876483131885791574, 1, 'recorder-3920-36b6', 'recorder-3920-36b6', 0, '2027-01-02 00:28:57.772797+00', '1970-01-01 00:00:00+00', NULL, NULL);
INSERT INTO public.tenure_lease VALUES ('promoted!standby1', 0, 0, 9034826498604564251, 1, 'recorder-4032-0180', 'recorder-4032-0180', 0, '2027-01-02 00:29:21.565576+00', '1970-01-01 00:00:00+00', NULL, NULL);
INSERT INTO public.tenure_lease VALUES ('promoted', 1798849761511159, 1798849761511158, 9034826498604564251, 1, 'recorder-4032-0180', 'recorder-4032-0180', 4800, '2027-01-02 00:29:21.511158+00', '1970-01-01 00:00:00+00', NULL, NULL);
INSERT INTO public.tenure_lease VALUES ('moved!standby2', 0, 0, -8190039635036626285, 1, 'a', 'a', 0, '2027-01-02 00:29:00.772678+00', '1970-01-01 00:00:00+00', NULL, NULL);
INSERT INTO public.tenure_lease VALUES ('moved!standby1', 0, 0, 2246515358630905275, 1, 'c', 'c', 59800, '2027-01-02 00:29:01.139053+00', '2027-01-02 00:30:00.939053+00', NULL, NULL);
INSERT INTO public.tenure_lease VALUES ('moved', 1798849740397583, 1798849740397582, -5490486710510318443, 1, 'b', 'b', 4800, '2027-01-02 00:29:00.397582+00', '1970-01-01 00:00:00+00', NULL, NULL);
INSERT INTO public.tenure_lease VALUES ('moved!paused', 0, 0, 0, 0, '', 'false', 0, '2027-01-02 00:29:03.240552+00', '1970-01-01 00:00:00+00', NULL, NULL);


--
-- Data for Name: tenure_lease_line; Type: TABLE DATA; Schema: public; Owner: -
--

INSERT INTO public.tenure_lease_line VALUES (true, 1, '7726000509097610531/00000001', '2027-01-02 00:29:21.486431+00', 15000);


--
-- Data for Name: tenure_lease_slots; Type: TABLE DATA; Schema: public; Owner: -
--

INSERT INTO public.tenure_lease_slots VALUES ('nightly!runs', '{"format":1,"job":{"expectations":{"follow_up":[1798849674659516,{}]},"first_started":1798849674692410,"last_success":{"attempt":1,"ended":1798849674817960,"host":"recorder","result":"succeeded","slot":"2026-12-17","started":1798849674692410,"token":1798849674659516},"runs":[{"attempt":1,"ended":1798849674817960,"host":"recorder","result":"succeeded","slot":"2026-12-17","started":1798849674692410,"token":1798849674659516}]}}', 0);
INSERT INTO public.tenure_lease_slots VALUES ('failed!runs', '{"format":1,"job":{"expectations":{"follow_up":[1798849675365627,{}]},"first_started":1798849675470670,"runs":[{"attempt":1,"ended":1798849675715514,"host":"recorder","result":{"failed":{"code":1}},"slot":"2026-12-17","started":1798849675470670,"token":1798849675365627}]}}', 0);
INSERT INTO public.tenure_lease_slots VALUES ('failed', '2026-12-17 #000017988496753656272 recorder-3414-47df, user root, false !00001798849675365627>2026-12-17', 1798849675365627);
INSERT INTO public.tenure_lease_slots VALUES ('nightly', '2026-12-17 #000017988496746595163 recorder-3404-e366, user root, true !00001798849674659516>2026-12-17', 1798849674659516);
INSERT INTO public.tenure_lease_slots VALUES ('team/report', 'v4 #000017988496859931902 recorder-3490-f625, user root, sh !00001798849685993190>v4', 1798849685993190);
INSERT INTO public.tenure_lease_slots VALUES ('poll!runs', '{"format":1,"job":{"expect_every":{"nanos":0,"secs":3153600000},"expectations":{"deadline":[4952449699618414,4952449700000000],"follow_up":[1798849706717118,{"next_deadline":4952449707126385,"next_tick":1798849708000000}],"last_final":1798849700549750},"first_started":1798849700606519,"gaps":{"latest":[{"count":2,"first":1798849702000000,"last":1798849704000000,"until":1798849706000000}],"total":2},"last_success":{"attempt":1,"ended":1798849707126385,"host":"recorder","result":"succeeded","schedule":118019320,"slot":"2027-01-02T01:28:26.000+01:00","started":1798849706846296,"token":1798849706717118},"runs":[{"attempt":1,"ended":1798849700660800,"host":"recorder","result":"succeeded","schedule":118019320,"slot":"2027-01-02T01:28:20.000+01:00","started":1798849700606519,"token":1798849700549750},{"attempt":1,"ended":1798849707126385,"host":"recorder","result":"succeeded","schedule":118019320,"slot":"2027-01-02T01:28:26.000+01:00","started":1798849706846296,"token":1798849706717118}]}}', 0);
INSERT INTO public.tenure_lease_slots VALUES ('poll', '2027-01-02T00:28:26.000Z #000017988497067171183 recorder-3599-a5ef, user root, /bin/sh !00001798849706717118>2027-01-02T00:28:26.000Z', 1798849706717118);
INSERT INTO public.tenure_lease_slots VALUES ('web!service', '{"format":1,"work":{"failures":[{"at":1798849709175774,"exit":{"code":3},"id":"recorder-3624-8a7d","reason":"crashed","sequence":1,"token":1798849709094388}],"service":{"failures":1,"last_exit":{"signal":15},"restarts":1,"sequence":6,"since":1798849710793699,"state":"stopping","token":1798849709094388},"tenures":[{"cause":null,"ended":1798849710804055,"id":"recorder-3624-8a7d","reason":"resigned","started":1798849709103600,"token":1798849709094388}]}}', 0);
INSERT INTO public.tenure_lease_slots VALUES ('team/report!runs', '{"format":1,"job":{"expect_every":{"nanos":0,"secs":3153600000},"expectations":{"follow_up":[1798849689604918,{}],"last_final":1798849685993190},"first_started":1798849679244482,"last_success":{"attempt":2,"ended":1798849680777753,"host":"recorder","result":"succeeded","slot":"v1","started":1798849680639584,"token":1798849680590167},"runs":[{"attempt":1,"ended":1798849679403837,"host":"recorder","result":{"failed":{"code":1}},"slot":"v1","started":1798849679244482,"token":1798849679198381},{"attempt":2,"ended":1798849680777753,"host":"recorder","result":"succeeded","slot":"v1","started":1798849680639584,"token":1798849680590167},{"attempt":1,"ended":null,"host":"recorder","result":"lost","slot":"v2","started":1798849681460201,"token":1798849681402945},{"attempt":1,"ended":1798849685488574,"host":"recorder","result":"timed_out","slot":"v3","started":1798849684470346,"token":1798849684422741},{"attempt":1,"ended":1798849686224103,"host":"recorder","result":{"failed":{"signal":9}},"slot":"v4","started":1798849686075603,"token":1798849685993190},{"attempt":1,"ended":1798849687171023,"host":"recorder","is_backfill":true,"result":"succeeded","slot":"v0","started":1798849687099293,"token":1798849687066683},{"attempt":1,"ended":1798849689677248,"host":"recorder","reason":"start_failed","result":{"failed":{"code":127}},"slot":"v5","started":1798849689677078,"token":1798849689604918}]}}', 0);
INSERT INTO public.tenure_lease_slots VALUES ('team/retried!runs', '{"format":1,"job":{"expectations":{"follow_up":[1798849691644463,{}]},"first_started":1798849690368193,"runs":[{"attempt":1,"ended":1798849690567699,"host":"recorder","result":{"failed":{"code":1}},"slot":"v1","started":1798849690368193,"token":1798849690264137},{"attempt":2,"ended":1798849691834793,"host":"recorder","result":{"failed":{"code":1}},"slot":"v1","started":1798849691687924,"token":1798849691644463}]}}', 0);
INSERT INTO public.tenure_lease_slots VALUES ('team/retried', 'v1 #000017988496916444632 recorder-3516-cb8f, user root, false !00001798849691644463>v1', 1798849691644463);
INSERT INTO public.tenure_lease_slots VALUES ('shop/true-5125e8c0!runs', '{"format":1,"job":{"expect_every":{"nanos":0,"secs":3153600000},"expectations":{"follow_up":[1798849712425721,{"next_deadline":4952449712579274,"next_tick":1830294000000000}]},"first_started":1798849712473690,"last_success":{"attempt":1,"ended":1798849712579274,"host":"recorder","result":"succeeded","slot":"2020-01-01T00:00:00.000+01:00","started":1798849712473690,"token":1798849712425721},"runs":[{"attempt":1,"ended":1798849712579274,"host":"recorder","result":"succeeded","slot":"2020-01-01T00:00:00.000+01:00","started":1798849712473690,"token":1798849712425721}]}}', 0);
INSERT INTO public.tenure_lease_slots VALUES ('shop/true-5125e8c0', '2019-12-31T23:00:00.000Z #000017988497124257213 recorder-3663-f2af, user root, /bin/sh !00001798849712425721>2019-12-31T23:00:00.000Z', 1798849712425721);
INSERT INTO public.tenure_lease_slots VALUES ('flaky', 'v11 #000017988497196472213 recorder-3790-ed2b, user root, test !00001798849719647221>v11', 1798849719647221);
INSERT INTO public.tenure_lease_slots VALUES ('retired', 'v1 #000017988497212743413 recorder-3805-c087, user root, true !00001798849721274341>v1', 1798849721274341);
INSERT INTO public.tenure_lease_slots VALUES ('flaky!runs', '{"format":1,"job":{"dropped":{"count":2,"last":[1798849714857787,1798849714987174]},"expect_every":{"nanos":0,"secs":3153600000},"expectations":{"follow_up":[1798849719647221,{}],"last_final":1798849719005800},"first_started":1798849714332499,"last_success":{"attempt":1,"ended":1798849719783282,"host":"recorder","result":"succeeded","slot":"v11","started":1798849719713431,"token":1798849719647221},"runs":[{"attempt":1,"ended":1798849716205040,"host":"recorder","result":"succeeded","slot":"v04","started":1798849716073346,"token":1798849716008407},{"attempt":1,"ended":1798849716582367,"host":"recorder","result":"succeeded","slot":"v05","started":1798849716563487,"token":1798849716547807},{"attempt":1,"ended":1798849717257289,"host":"recorder","result":"succeeded","slot":"v06","started":1798849717146057,"token":1798849717045727},{"attempt":1,"ended":1798849717758969,"host":"recorder","result":"succeeded","slot":"v07","started":1798849717684373,"token":1798849717640457},{"attempt":1,"ended":1798849718248246,"host":"recorder","result":"succeeded","slot":"v08","started":1798849718160333,"token":1798849718118458},{"attempt":1,"ended":1798849718645913,"host":"recorder","result":"succeeded","slot":"v09","started":1798849718624079,"token":1798849718598320},{"attempt":1,"ended":1798849719158192,"host":"recorder","result":"succeeded","slot":"v10","started":1798849719063776,"token":1798849719005800},{"attempt":1,"ended":1798849719783282,"host":"recorder","result":"succeeded","slot":"v11","started":1798849719713431,"token":1798849719647221}]}}', 0);
INSERT INTO public.tenure_lease_slots VALUES ('paused!runs', '{"format":1,"job":{"expectations":{"follow_up":[1798849735069555,{}]},"first_started":1798849735144555,"last_success":{"attempt":1,"ended":1798849735369026,"host":"recorder","result":"succeeded","slot":"v1","started":1798849735144555,"token":1798849735069555},"runs":[{"attempt":1,"ended":1798849735369026,"host":"recorder","result":"succeeded","slot":"v1","started":1798849735144555,"token":1798849735069555}]}}', 0);
INSERT INTO public.tenure_lease_slots VALUES ('paused', 'v1 #000017988497350695553 recorder-3907-d6f5, user root, true !00001798849735069555>v1', 1798849735069555);
INSERT INTO public.tenure_lease_slots VALUES ('moved!service', '{"format":1,"work":{"service":{"failures":0,"last_exit":null,"restarts":0,"sequence":2,"since":1798849742660926,"state":"stopping","token":1798849740397582},"tenures":[{"cause":null,"ended":1798849740366193,"id":"a","reason":"transferred","started":1798849739318896,"token":1798849739307894},{"cause":null,"ended":1798849742667671,"id":"b","reason":"evicted","started":1798849740424179,"token":1798849740397582}]}}', 0);
INSERT INTO public.tenure_lease_slots VALUES ('repaired', 'v1 #000017988497244054662 recorder-3824-0820, user root, false !00001798849724405466>v1', 1798849724405466);
INSERT INTO public.tenure_lease_slots VALUES ('repaired!runs', '{"format":1,"job":{"expectations":{"acknowledged":1798849724405466,"follow_up":[1798849724405466,{}]},"first_started":1798849724533312,"runs":[{"attempt":1,"ended":1798849724853841,"host":"recorder","result":{"failed":{"code":1}},"slot":"v1","started":1798849724533312,"token":1798849724405466}]}}', 0);
INSERT INTO public.tenure_lease_slots VALUES ('leap!runs', '{"format":1,"job":{"expect_every":{"nanos":0,"secs":3153600000},"expectations":{"crontab":"planned/cron-9b8d32d6","deadline":[4952449744619780,4988995200000000],"follow_up":[0,{"next_deadline":4988995200000000,"next_tick":1835395200000000}],"schedule":2646718738},"first_started":1798849744619780,"runs":[]}}', 0);
INSERT INTO public.tenure_lease_slots VALUES ('dropped', '2027-01-02T00:28:48.000Z #000017988497293051033 recorder-3854-e776, user root, /bin/sh !00001798849729305103>2027-01-02T00:28:48.000Z', 1798849729305103);
INSERT INTO public.tenure_lease_slots VALUES ('dropped!runs', '{"format":1,"job":{"expect_every":{"nanos":0,"secs":3153600000},"expectations":{"crontab":"edited/cron-f1317a61","deadline":[4952449727747171,4952449728000000],"follow_up":[1798849729305103,{"next_deadline":4952449729554352,"next_tick":1798849730000000}],"removed":[1798849729305103,1798849731829415]},"first_started":1798849729400918,"last_success":{"attempt":1,"ended":1798849729554352,"host":"recorder","result":"succeeded","schedule":2706848921,"slot":"2027-01-02T00:28:48.000Z","started":1798849729400918,"token":1798849729305103},"runs":[{"attempt":1,"ended":1798849729554352,"host":"recorder","result":"succeeded","schedule":2706848921,"slot":"2027-01-02T00:28:48.000Z","started":1798849729400918,"token":1798849729305103}]}}', 0);
INSERT INTO public.tenure_lease_slots VALUES ('kept!runs', '{"format":1,"job":{"expect_every":{"nanos":0,"secs":3153600000},"expectations":{"crontab":"edited/cron-f1317a61","deadline":[4952449731829511,4952449732000000],"follow_up":[0,{"next_deadline":4952449732000000,"next_tick":1798849732000000}],"schedule":2706848921},"first_started":1798849731829511,"runs":[]}}', 0);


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


