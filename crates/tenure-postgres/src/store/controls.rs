//! An operator's marks, stored in the lease table so that they need no further privilege: the rows
//! `NAME!paused` and `NAME!standbyN`, and the column `reserved_for` of a held lease.

use tenure_core::{
    CandidateId, ElectionName, Incarnation, SessionId, Token, Value,
    backend::{
        AcquireRequest, Announcement, Attempt, Controls, ElectionState, HeldLease, LeaderRequest,
        Marks, StoreError, StoreFuture,
    },
};
use tokio_postgres::types::Type;

use super::{Postgres, millis, parse_session, process_id, to_unsigned, token_to_sql};
use crate::{
    connection::SqlParam,
    row::{self, Row, RowError},
};

/// Adds one row of `marks.sql` to the marks of its election.
fn add_row(all: &mut [Marks], row: &Row) -> Result<(), RowError> {
    let index = usize::try_from(row.get::<i64>("place")?).ok().and_then(|it| it.checked_sub(1));
    let marks = index.and_then(|index| all.get_mut(index));
    let (Some(marks), Some(suffix)) = (marks, row.get::<Option<&str>>("suffix")?) else {
        return Ok(());
    };
    marks.exists |= suffix.is_empty();
    match suffix {
        "!paused" => marks.is_paused = row.get::<&str>("value")? == "true",
        _ if !row.get::<bool>("is_live")? => {}
        // No suffix: this is the election's own row, with a live lease.
        "" => {
            marks.holder = Some((parse_session(row)?, Token::new(to_unsigned(row.get("token")?))));
            marks.request = row.get::<Option<&str>>("request")?.map(LeaderRequest::from_text);
        }
        _ if suffix.starts_with("!standby") => {
            let id = CandidateId::new(row.get::<&str>("candidate")?);
            if let (Ok(id), Ok(value)) = (id, Value::new(row.get::<&str>("value")?)) {
                marks.announced.push((parse_session(row)?, id, value));
            }
        }
        _ => {}
    }
    Ok(())
}

impl Controls for Postgres {
    fn acquire_in_turn(&self, request: AcquireRequest) -> StoreFuture<'_, Attempt> {
        self.attempt(&self.state.sql.acquire_in_turn, request)
    }

    fn look_in_turn(
        &self,
        process: Incarnation,
        elections: Vec<ElectionName>,
    ) -> StoreFuture<'_, Vec<ElectionState>> {
        Box::pin(self.state.read_elections(Some(process), elections))
    }

    fn renew_and_read(
        &self,
        session: SessionId,
        leases: Vec<HeldLease>,
    ) -> StoreFuture<'_, Vec<Option<LeaderRequest>>> {
        Box::pin(async move { self.state.renew(session, &leases).await })
    }

    fn marks(&self, elections: Vec<ElectionName>) -> StoreFuture<'_, Vec<Marks>> {
        Box::pin(async move {
            let mut marks = vec![Marks::default(); elections.len()];
            if self.state.has_tables().await? {
                let names: Vec<_> = elections.iter().map(ElectionName::as_str).collect();
                let params: &[SqlParam<'_>] = &[(&names, Type::TEXT_ARRAY)];
                for row in self.state.client.query(&self.state.sql.read_marks, params).await? {
                    add_row(&mut marks, &row)?;
                }
            }
            Ok(marks)
        })
    }

    fn set_paused(&self, election: ElectionName, is_paused: bool) -> StoreFuture<'_, ()> {
        Box::pin(async move {
            let params: &[SqlParam<'_>] = &[
                (&self.state.lock_timeout, Type::TEXT),
                (&election.as_str(), Type::TEXT),
                (&is_paused, Type::BOOL),
            ];
            self.state.client.query(&self.state.sql.set_paused, params).await?;
            let names = vec![election.as_str()];
            let params: &[SqlParam<'_>] =
                &[(&self.state.sql.channel, Type::TEXT), (&names, Type::TEXT_ARRAY)];
            // Without the notification, candidates find the change by polling.
            let _ = self.state.client.query(&self.state.sql.notify, params).await;
            Ok(())
        })
    }

    fn set_request(
        &self,
        election: ElectionName,
        token: Token,
        request: LeaderRequest,
    ) -> StoreFuture<'_, bool> {
        Box::pin(async move {
            let params: &[SqlParam<'_>] = &[
                (&self.state.lock_timeout, Type::TEXT),
                (&election.as_str(), Type::TEXT),
                (&token_to_sql(token), Type::INT8),
                (&request.to_string(), Type::TEXT),
            ];
            let rows = self.state.client.query(&self.state.sql.set_request, params).await?;
            Ok(row::any(&rows, "is_written")?)
        })
    }

    fn announce(&self, announcement: Announcement) -> StoreFuture<'_, ()> {
        Box::pin(async move {
            let (acquire, max_listed) = (&announcement.request, announcement.max_listed());
            let params: &[SqlParam<'_>] = &[
                (&self.state.lock_timeout, Type::TEXT),
                (&acquire.election.as_str(), Type::TEXT),
                (&process_id(acquire.session), Type::INT8),
                (&i64::from(acquire.session.number), Type::INT8),
                (&acquire.candidate.as_str(), Type::TEXT),
                (&acquire.value.as_str(), Type::TEXT),
                (&millis(announcement.lifetime()), Type::INT8),
                (&i32::try_from(max_listed).unwrap_or(i32::MAX), Type::INT4),
            ];
            // Retry if another standby took the free row first. Each such collision leaves one row fewer,
            // so `max_listed` attempts are enough.
            for _ in 0..max_listed {
                let rows = self.state.client.query(&self.state.sql.announce, params).await?;
                if !row::any(&rows, "has_collided")? {
                    break;
                }
            }
            Ok::<_, StoreError>(())
        })
    }
}
