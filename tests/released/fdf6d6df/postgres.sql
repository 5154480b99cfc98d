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

INSERT INTO public.tenure_lease VALUES ('billing', 1799495757742564, 1799495757742563, -4269692025273223400, 1, 'recorder-3689-73b3', 'recorder-3689-73b3', 4800, '1970-01-01 00:00:00+00', '1970-01-01 00:00:00+00', NULL, NULL);
INSERT INTO public.tenure_lease VALUES ('team/retried', 1799495767662488, 1799495767662487, 145187509556750563, 1, 'recorder-3810-e476', 'recorder-3810-e476', 15000, '1970-01-01 00:00:00+00', '1970-01-01 00:00:00+00', NULL, NULL);
INSERT INTO public.tenure_lease VALUES ('failed', 1799495758097575, 1799495758097574, 676529597705499178, 1, 'recorder-3710-e8a5', 'recorder-3710-e8a5', 15000, '1970-01-01 00:00:00+00', '1970-01-01 00:00:00+00', NULL, NULL);
INSERT INTO public.tenure_lease VALUES ('nightly', 1799495758462421, 1799495758462420, -5706099493999486615, 1, 'recorder-3729-c3e2', 'recorder-3729-c3e2', 15000, '1970-01-01 00:00:00+00', '1970-01-01 00:00:00+00', NULL, NULL);
INSERT INTO public.tenure_lease VALUES ('team/report!standby1', 0, 0, -6976083105025849325, 1, 'recorder-3774-b1fc', 'recorder-3774-b1fc', 0, '2027-01-09 11:56:00.199131+00', '1970-01-01 00:00:00+00', NULL, NULL);
INSERT INTO public.tenure_lease VALUES ('poll', 1799495775536086, 1799495775536085, -3476086491883811864, 1, 'recorder-3895-e0f6', 'recorder-3895-e0f6', 15000, '1970-01-01 00:00:00+00', '1970-01-01 00:00:00+00', NULL, NULL);
INSERT INTO public.tenure_lease VALUES ('team/report', 1799495766447763, 1799495766447762, -5364933058679199569, 1, 'recorder-3805-a7c6', '', 15000, '2027-01-09 11:56:03.010857+00', '1970-01-01 00:00:00+00', NULL, NULL);
INSERT INTO public.tenure_lease VALUES ('web', 1799495775897593, 1799495775897592, -8283664701498538233, 1, 'recorder-3913-3483', 'recorder-3913-3483', 4800, '1970-01-01 00:00:00+00', '1970-01-01 00:00:00+00', NULL, NULL);
INSERT INTO public.tenure_lease VALUES ('killed!standby1', 0, 0, 4465698010572996800, 1, 'b', 'b', 0, '2027-01-09 11:56:18.140128+00', '1970-01-01 00:00:00+00', NULL, NULL);
INSERT INTO public.tenure_lease VALUES ('killed', 1799495781592280, 1799495781592279, 4465698010572996800, 1, 'b', 'b', 4800, '1970-01-01 00:00:00+00', '1970-01-01 00:00:00+00', NULL, NULL);
INSERT INTO public.tenure_lease VALUES ('shop/true-5125e8c0', 1799495782096939, 1799495782096938, -3340704291588801385, 1, 'recorder-4088-4db0', 'recorder-4088-4db0', 15000, '1970-01-01 00:00:00+00', '1970-01-01 00:00:00+00', NULL, NULL);
INSERT INTO public.tenure_lease VALUES ('dropped', 1799495786132188, 1799495786132187, -6736439869753687344, 1, 'recorder-4303-f719', 'recorder-4303-f719', 15000, '1970-01-01 00:00:00+00', '1970-01-01 00:00:00+00', NULL, NULL);
INSERT INTO public.tenure_lease VALUES ('paused!paused', 0, 0, 0, 0, '', 'true', 0, '2027-01-09 11:56:26.771702+00', '1970-01-01 00:00:00+00', NULL, NULL);
INSERT INTO public.tenure_lease VALUES ('paused', 1799495786628239, 1799495786628238, 9176624290292749883, 1, 'recorder-4332-4e19', 'recorder-4332-4e19', 15000, '1970-01-01 00:00:00+00', '1970-01-01 00:00:00+00', NULL, '2027-01-09 11:56:26.771702+00');
INSERT INTO public.tenure_lease VALUES ('paused!standby1', 0, 0, -3510384551498444389, 1, 'recorder-4345-733c', 'recorder-4345-733c', 0, '2027-01-09 11:56:26.929547+00', '1970-01-01 00:00:00+00', NULL, NULL);
INSERT INTO public.tenure_lease VALUES ('flaky', 1799495783862113, 1799495783862112, -8138328671959300396, 1, 'recorder-4214-0c25', 'recorder-4214-0c25', 15000, '1970-01-01 00:00:00+00', '1970-01-01 00:00:00+00', NULL, NULL);
INSERT INTO public.tenure_lease VALUES ('retired', 1799495784125849, 1799495784125848, 8884659127427792365, 1, 'recorder-4229-779a', 'recorder-4229-779a', 15000, '1970-01-01 00:00:00+00', '1970-01-01 00:00:00+00', NULL, NULL);
INSERT INTO public.tenure_lease VALUES ('repaired', 1799495784430472, 1799495784430471, 387131446665770765, 1, 'recorder-4246-4c69', 'recorder-4246-4c69', 15000, '1970-01-01 00:00:00+00', '1970-01-01 00:00:00+00', NULL, NULL);
INSERT INTO public.tenure_lease VALUES ('order/2!standby1', 0, 0, -5423765117578045641, 1, 'first', 'first', 3000, '2027-01-09 11:56:30.920826+00', '2027-01-09 11:56:33.920826+00', NULL, NULL);
INSERT INTO public.tenure_lease VALUES ('order/2!standby2', 0, 0, 8061869683926639655, 1, 'second', 'second', 3000, '2027-01-09 11:56:31.298089+00', '2027-01-09 11:56:34.298089+00', NULL, NULL);
INSERT INTO public.tenure_lease VALUES ('order/2', 1799495790529857, 1799495790529856, 6783010023540221589, 1, 'holder', 'holder', 15000, '1970-01-01 00:00:00+00', '1970-01-01 00:00:00+00', NULL, NULL);
INSERT INTO public.tenure_lease VALUES ('!floor', 1796903792365146, 0, 0, 0, '', '', 0, '2027-01-09 11:56:32.501484+00', '1970-01-01 00:00:00+00', NULL, NULL);
INSERT INTO public.tenure_lease VALUES ('moved!standby1', 0, 0, 7307511302023127726, 1, 'c', 'c', 59800, '2027-01-09 11:56:29.632756+00', '2027-01-09 11:57:29.432756+00', NULL, NULL);
INSERT INTO public.tenure_lease VALUES ('!failover', 0, 0, 0, 0, '', '7728775422866558541/00000001 1799495807761479', 0, '2027-01-09 11:56:32.761479+00', '1970-01-01 00:00:00+00', NULL, NULL);
INSERT INTO public.tenure_lease VALUES ('moved!standby2', 0, 0, -7903535451330034754, 1, 'b', 'b', 0, '2027-01-09 11:56:30.111498+00', '1970-01-01 00:00:00+00', NULL, NULL);
INSERT INTO public.tenure_lease VALUES ('moved!paused', 0, 0, 0, 0, '', 'false', 0, '2027-01-09 11:56:30.207001+00', '1970-01-01 00:00:00+00', NULL, NULL);
INSERT INTO public.tenure_lease VALUES ('moved', 1799495789247719, 1799495789247718, -7903535451330034754, 1, 'b', 'b', 4800, '1970-01-01 00:00:00+00', '1970-01-01 00:00:00+00', NULL, '2027-01-09 11:56:30.207001+00');
INSERT INTO public.tenure_lease VALUES ('promoted!standby1', 0, 0, 165930729634616904, 1, 'recorder-4544-d0a0', 'recorder-4544-d0a0', 0, '2027-01-09 11:56:32.767765+00', '1970-01-01 00:00:00+00', NULL, NULL);
INSERT INTO public.tenure_lease VALUES ('promoted', 1799495807764850, 1799495807764849, 165930729634616904, 1, 'recorder-4544-d0a0', 'recorder-4544-d0a0', 4800, '1970-01-01 00:00:00+00', '1970-01-01 00:00:00+00', NULL, NULL);


--
-- Data for Name: tenure_lease_line; Type: TABLE DATA; Schema: public; Owner: -
--

INSERT INTO public.tenure_lease_line VALUES (true, 1, '7728775422866558541/00000001', '2027-01-09 11:56:47.761479+00', 15000);


--
-- Data for Name: tenure_lease_slots; Type: TABLE DATA; Schema: public; Owner: -
--

INSERT INTO public.tenure_lease_slots VALUES ('nightly!runs', '{"format":1,"job":{"expectations":{"follow_up":[1799495757906775,{}]},"first_started":1799495757925801,"last_success":{"attempt":1,"ended":1799495757958513,"host":"recorder","result":"succeeded","slot":"2026-12-17","started":1799495757925801,"token":1799495757906775},"runs":[{"attempt":1,"ended":1799495757958513,"host":"recorder","result":"succeeded","slot":"2026-12-17","started":1799495757925801,"token":1799495757906775}]}}', 0);
INSERT INTO public.tenure_lease_slots VALUES ('failed!runs', '{"format":1,"job":{"expectations":{"follow_up":[1799495758097574,{}]},"first_started":1799495758121798,"runs":[{"attempt":1,"ended":1799495758143877,"host":"recorder","result":{"failed":{"code":1}},"slot":"2026-12-17","started":1799495758121798,"token":1799495758097574}]}}', 0);
INSERT INTO public.tenure_lease_slots VALUES ('failed', '2026-12-17 #000017994957580975742 recorder-3710-e8a5, user root, false !00001799495758097574>2026-12-17', 1799495758097574);
INSERT INTO public.tenure_lease_slots VALUES ('nightly', '2026-12-17 #000017994957579067753 recorder-3700-107c, user root, true !00001799495757906775>2026-12-17', 1799495757906775);
INSERT INTO public.tenure_lease_slots VALUES ('team/report', 'v4 #000017994957641740172 recorder-3785-0172, user root, sh !00001799495764174017>v4', 1799495764174017);
INSERT INTO public.tenure_lease_slots VALUES ('poll!runs', '{"format":1,"job":{"expect_every":{"nanos":0,"secs":3153600000},"expectations":{"deadline":[4953095768688596,4953095770000000],"follow_up":[1799495775536085,{"next_deadline":4953095775594752,"next_tick":1799495776000000}],"last_final":1799495770134139},"first_started":1799495770153812,"gaps":{"latest":[{"count":1,"first":1799495772000000,"last":1799495772000000,"until":1799495774000000}],"total":1},"last_success":{"attempt":1,"ended":1799495775594752,"host":"recorder","result":"succeeded","schedule":118019320,"slot":"2027-01-09T12:56:14.000+01:00","started":1799495775565816,"token":1799495775536085},"runs":[{"attempt":1,"ended":1799495770186709,"host":"recorder","result":"succeeded","schedule":118019320,"slot":"2027-01-09T12:56:10.000+01:00","started":1799495770153812,"token":1799495770134139},{"attempt":1,"ended":1799495775594752,"host":"recorder","result":"succeeded","schedule":118019320,"slot":"2027-01-09T12:56:14.000+01:00","started":1799495775565816,"token":1799495775536085}]}}', 0);
INSERT INTO public.tenure_lease_slots VALUES ('poll', '2027-01-09T11:56:14.000Z #000017994957755360853 recorder-3895-e0f6, user root, /bin/sh !00001799495775536085>2027-01-09T11:56:14.000Z', 1799495775536085);
INSERT INTO public.tenure_lease_slots VALUES ('shop/true-5125e8c0', '2019-12-31T23:00:00.000Z #000017994957820969383 recorder-4088-4db0, user root, /bin/sh !00001799495782096938>2019-12-31T23:00:00.000Z', 1799495782096938);
INSERT INTO public.tenure_lease_slots VALUES ('team/report!runs', '{"format":1,"job":{"expect_every":{"nanos":0,"secs":3153600000},"expectations":{"follow_up":[1799495766447762,{}],"last_final":1799495764174017},"first_started":1799495758781711,"last_success":{"attempt":2,"ended":1799495759886376,"host":"recorder","result":"succeeded","slot":"v1","started":1799495759857819,"token":1799495759839077},"runs":[{"attempt":1,"ended":1799495758806404,"host":"recorder","result":{"failed":{"code":1}},"slot":"v1","started":1799495758781711,"token":1799495758763164},{"attempt":2,"ended":1799495759886376,"host":"recorder","result":"succeeded","slot":"v1","started":1799495759857819,"token":1799495759839077},{"attempt":1,"ended":null,"host":"recorder","result":"lost","slot":"v2","started":1799495760025810,"token":1799495760010542},{"attempt":1,"ended":1799495764049682,"host":"recorder","result":"timed_out","slot":"v3","started":1799495763041749,"token":1799495763017666},{"attempt":1,"ended":1799495764213261,"host":"recorder","result":{"failed":{"signal":9}},"slot":"v4","started":1799495764193794,"token":1799495764174017},{"attempt":1,"ended":1799495764335845,"host":"recorder","is_backfill":true,"result":"succeeded","slot":"v0","started":1799495764313757,"token":1799495764299489},{"attempt":1,"ended":1799495766461788,"host":"recorder","reason":"start_failed","result":{"failed":{"code":127}},"slot":"v5","started":1799495766461705,"token":1799495766447762}]}}', 0);
INSERT INTO public.tenure_lease_slots VALUES ('web!service', '{"format":1,"work":{"failures":[{"at":1799495775931359,"exit":{"code":3},"id":"recorder-3913-3483","reason":"crashed","sequence":1,"token":1799495775897592}],"service":{"failures":1,"last_exit":{"signal":15},"restarts":1,"sequence":6,"since":1799495777163559,"state":"stopping","token":1799495775897592},"tenures":[{"cause":null,"ended":1799495777167469,"id":"recorder-3913-3483","joined_at":1799495775885062,"reason":"resigned","started":1799495775902421,"token":1799495775897592}]}}', 0);
INSERT INTO public.tenure_lease_slots VALUES ('team/retried!runs', '{"format":1,"job":{"expectations":{"follow_up":[1799495767662487,{}]},"first_started":1799495766597619,"runs":[{"attempt":1,"ended":1799495766621677,"host":"recorder","result":{"failed":{"code":1}},"slot":"v1","started":1799495766597619,"token":1799495766573726},{"attempt":2,"ended":1799495767710394,"host":"recorder","result":{"failed":{"code":1}},"slot":"v1","started":1799495767681789,"token":1799495767662487}]}}', 0);
INSERT INTO public.tenure_lease_slots VALUES ('team/retried', 'v1 #000017994957676624872 recorder-3810-e476, user root, false !00001799495767662487>v1', 1799495767662487);
INSERT INTO public.tenure_lease_slots VALUES ('killed!service', '{"format":1,"work":{"failures":[{"at":1799495777903699,"exit":null,"id":"a","reason":"vanished","sequence":4294967295,"series_start":1799495777903699,"token":1799495777671097}],"service":{"failures":0,"last_exit":{"signal":15},"restarts":0,"sequence":3,"since":1799495781744818,"state":"stopping","token":1799495781592279},"tenures":[{"cause":"vanished","ended":1799495781574284,"id":"a","joined_at":1799495777651893,"reason":"resigned","replaced_at":1799495781609951,"started":1799495777685324,"token":1799495777671097},{"cause":null,"ended":1799495781753127,"id":"b","joined_at":1799495778113857,"reason":"resigned","started":1799495781605569,"token":1799495781592279}]}}', 0);
INSERT INTO public.tenure_lease_slots VALUES ('shop/true-5125e8c0!runs', '{"format":1,"job":{"expect_every":{"nanos":0,"secs":3153600000},"expectations":{"follow_up":[1799495782096938,{"next_deadline":4953095782138327,"next_tick":1830294000000000}]},"first_started":1799495782117819,"last_success":{"attempt":1,"ended":1799495782138327,"host":"recorder","result":"succeeded","slot":"2020-01-01T00:00:00.000+01:00","started":1799495782117819,"token":1799495782096938},"runs":[{"attempt":1,"ended":1799495782138327,"host":"recorder","result":"succeeded","slot":"2020-01-01T00:00:00.000+01:00","started":1799495782117819,"token":1799495782096938}]}}', 0);
INSERT INTO public.tenure_lease_slots VALUES ('flaky', 'v11 #000017994957838621123 recorder-4214-0c25, user root, test !00001799495783862112>v11', 1799495783862112);
INSERT INTO public.tenure_lease_slots VALUES ('flaky!runs', '{"format":1,"job":{"dropped":{"count":2,"last":[1799495782544152,1799495782584543]},"expect_every":{"nanos":0,"secs":3153600000},"expectations":{"follow_up":[1799495783862112,{}],"last_final":1799495783726282},"first_started":1799495782381763,"last_success":{"attempt":1,"ended":1799495783904100,"host":"recorder","result":"succeeded","slot":"v11","started":1799495783881806,"token":1799495783862112},"runs":[{"attempt":1,"ended":1799495782937562,"host":"recorder","result":"succeeded","slot":"v04","started":1799495782918804,"token":1799495782900863},{"attempt":1,"ended":1799495783086259,"host":"recorder","result":"succeeded","slot":"v05","started":1799495783065757,"token":1799495783044371},{"attempt":1,"ended":1799495783224477,"host":"recorder","result":"succeeded","slot":"v06","started":1799495783201771,"token":1799495783186917},{"attempt":1,"ended":1799495783353612,"host":"recorder","result":"succeeded","slot":"v07","started":1799495783333732,"token":1799495783319196},{"attempt":1,"ended":1799495783496229,"host":"recorder","result":"succeeded","slot":"v08","started":1799495783473783,"token":1799495783453847},{"attempt":1,"ended":1799495783632221,"host":"recorder","result":"succeeded","slot":"v09","started":1799495783613731,"token":1799495783596637},{"attempt":1,"ended":1799495783761477,"host":"recorder","result":"succeeded","slot":"v10","started":1799495783739297,"token":1799495783726282},{"attempt":1,"ended":1799495783904100,"host":"recorder","result":"succeeded","slot":"v11","started":1799495783881806,"token":1799495783862112}]}}', 0);
INSERT INTO public.tenure_lease_slots VALUES ('leap!runs', '{"format":1,"job":{"expect_every":{"nanos":0,"secs":3153600000},"expectations":{"crontab":"planned/cron-56d2a347","deadline":[4953095791961683,4988995200000000],"follow_up":[0,{"next_deadline":4988995200000000,"next_tick":1835395200000000}],"schedule":2646718738},"first_started":1799495791961683,"runs":[]}}', 0);
INSERT INTO public.tenure_lease_slots VALUES ('retired', 'v1 #000017994957841258483 recorder-4229-779a, user root, true !00001799495784125848>v1', 1799495784125848);
INSERT INTO public.tenure_lease_slots VALUES ('dropped', '2027-01-09T11:56:26.000Z #000017994957861321873 recorder-4303-f719, user root, /bin/sh !00001799495786132187>2027-01-09T11:56:26.000Z', 1799495786132187);
INSERT INTO public.tenure_lease_slots VALUES ('dropped!runs', '{"format":1,"job":{"expect_every":{"nanos":0,"secs":3153600000},"expectations":{"crontab":"edited/cron-f7a173fc","deadline":[4953095784787140,4953095786000000],"follow_up":[1799495786132187,{"next_deadline":4953095786190488,"next_tick":1799495788000000}],"removed":[1799495786132187,1799495786430690]},"first_started":1799495786157725,"last_success":{"attempt":1,"ended":1799495786190488,"host":"recorder","result":"succeeded","schedule":2706848921,"slot":"2027-01-09T11:56:26.000Z","started":1799495786157725,"token":1799495786132187},"runs":[{"attempt":1,"ended":1799495786190488,"host":"recorder","result":"succeeded","schedule":2706848921,"slot":"2027-01-09T11:56:26.000Z","started":1799495786157725,"token":1799495786132187}]}}', 0);
INSERT INTO public.tenure_lease_slots VALUES ('repaired', 'v1 #000017994957844304712 recorder-4246-4c69, user root, false !00001799495784430471>v1', 1799495784430471);
INSERT INTO public.tenure_lease_slots VALUES ('repaired!runs', '{"format":1,"job":{"expectations":{"acknowledged":1799495784430471,"follow_up":[1799495784430471,{}]},"first_started":1799495784445768,"runs":[{"attempt":1,"ended":1799495784467720,"host":"recorder","result":{"failed":{"code":1}},"slot":"v1","started":1799495784445768,"token":1799495784430471}]}}', 0);
INSERT INTO public.tenure_lease_slots VALUES ('kept!runs', '{"format":1,"job":{"expect_every":{"nanos":0,"secs":3153600000},"expectations":{"crontab":"edited/cron-f7a173fc","deadline":[4953095786430744,4953095788000000],"follow_up":[0,{"next_deadline":4953095788000000,"next_tick":1799495788000000}],"schedule":2706848921},"first_started":1799495786430744,"runs":[]}}', 0);
INSERT INTO public.tenure_lease_slots VALUES ('paused!runs', '{"format":1,"job":{"expectations":{"follow_up":[1799495786628238,{}]},"first_started":1799495786645745,"last_success":{"attempt":1,"ended":1799495786672378,"host":"recorder","result":"succeeded","slot":"v1","started":1799495786645745,"token":1799495786628238},"runs":[{"attempt":1,"ended":1799495786672378,"host":"recorder","result":"succeeded","slot":"v1","started":1799495786645745,"token":1799495786628238}]}}', 0);
INSERT INTO public.tenure_lease_slots VALUES ('paused', 'v1 #000017994957866282383 recorder-4332-4e19, user root, true !00001799495786628238>v1', 1799495786628238);
INSERT INTO public.tenure_lease_slots VALUES ('moved!service', '{"format":1,"work":{"service":{"failures":0,"last_exit":null,"restarts":0,"sequence":2,"since":1799495790082076,"state":"stopping","token":1799495789247718},"tenures":[{"cause":null,"ended":1799495789238563,"id":"a","joined_at":1799495788219424,"reason":"transferred","started":1799495788239226,"token":1799495788234671},{"cause":null,"ended":1799495790087271,"id":"b","joined_at":1799495788563741,"reason":"evicted","started":1799495789268187,"token":1799495789247718}]}}', 0);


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


