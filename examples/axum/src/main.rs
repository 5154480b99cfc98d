//! A web service with several replicas. All take orders, one relays the outbox, and one writes the
//! daily report.

use std::{env, time::Duration};

use anyhow::{Context, Result};
use axum::{
    Router,
    extract::State,
    http::StatusCode,
    routing::{get, post},
};
use sqlx::{PgPool, PgTransaction};
use tenure::{Elector, Lead, job::JobRun};
use tokio::net::TcpListener;

const RELAY_BATCH: &str = "
    WITH batch AS (DELETE FROM outbox WHERE id IN (SELECT id FROM outbox ORDER BY id LIMIT 100) RETURNING *)
    INSERT INTO delivered (message, token) SELECT message, $1 FROM batch ORDER BY id";
// A failed run is retried, and may have committed, so the report must be idempotent.
const WRITE_REPORT: &str =
    "INSERT INTO reports SELECT $1, count(*) FROM delivered ON CONFLICT DO NOTHING";

#[tokio::main]
async fn main() -> Result<()> {
    tracing_subscriber::fmt().with_writer(std::io::stderr).init();
    let pool = PgPool::connect_lazy(&setting("DATABASE_URL")?)?;
    if env::args().nth(1).as_deref() == Some("migrate") {
        sqlx::raw_sql(include_str!("schema.sql")).execute(&pool).await?;
        sqlx::raw_sql(tenure::fence::POSTGRES).execute(&pool).await?;
        return Ok(());
    }
    let (id, listener) = (setting("REPLICA")?, TcpListener::bind(setting("LISTEN")?).await?);
    let schedule = setting("REPORT_SCHEDULE").unwrap_or_else(|_| "0 3 * * *".into());
    let (relay_pool, report_pool) = (pool.clone(), pool.clone());
    let app = Router::new()
        .route("/health", get(async || "ok"))
        .route("/orders", post(order))
        .with_state(pool);

    let elector = Elector::builder().connect_in_background(&setting("TENURE_URL")?).await?;
    let relay = elector.candidate("shop/relay", &id).stall_after(Duration::from_secs(60));
    let relay = relay.spawn(move |lead| relay_outbox(relay_pool.clone(), lead))?;
    let report = elector.candidate("shop/report", &id).job().once_per_tick(schedule).attempts(3);
    let report = report.spawn(move |run| write_report(report_pool.clone(), run))?;
    axum::serve(listener, app).with_graceful_shutdown(tenure::shutdown_signal()).await?;
    tokio::join!(relay.stop(), report.stop());
    Ok(())
}

fn setting(name: &str) -> Result<String> {
    env::var(name).with_context(|| format!("cannot read {name}"))
}

async fn order(State(pool): State<PgPool>, message: String) -> StatusCode {
    let insert = sqlx::query("INSERT INTO outbox (message) VALUES ($1)").bind(message);
    insert.execute(&pool).await.map_or(StatusCode::SERVICE_UNAVAILABLE, |_| StatusCode::CREATED)
}

/// Runs on the leader. After an error, another replica takes over, or this one starts again.
async fn relay_outbox(pool: PgPool, lead: Lead) -> Result<()> {
    loop {
        let (mut transaction, token) = begin_fenced(&pool, &lead).await?;
        let batch = sqlx::query(RELAY_BATCH).bind(token).execute(&mut *transaction).await?;
        transaction.commit().await?;
        if batch.rows_affected() == 0 {
            tokio::time::sleep(Duration::from_millis(200)).await;
        }
    }
}

async fn write_report(pool: PgPool, run: JobRun) -> Result<()> {
    let (mut transaction, _) = begin_fenced(&pool, &run.lead).await?;
    sqlx::query(WRITE_REPORT).bind(&run.slot).execute(&mut *transaction).await?;
    Ok(transaction.commit().await?)
}

/// Begins a transaction that PostgreSQL refuses once a newer leader has begun one.
async fn begin_fenced(pool: &PgPool, lead: &Lead) -> Result<(PgTransaction<'static>, i64)> {
    let token = i64::try_from(lead.check()?)?;
    // Without the timeout, a leader that froze in this transaction would block its successor.
    let mut transaction =
        pool.begin_with("BEGIN; SET LOCAL idle_in_transaction_session_timeout = '5s'").await?;
    let admit =
        sqlx::query("SELECT tenure_admit($1, $2)").bind(lead.election().as_str()).bind(token);
    admit.execute(&mut *transaction).await?;
    Ok((transaction, token))
}
