package tenure.shedlock;

import com.zaxxer.hikari.HikariDataSource;
import java.time.Duration;
import net.javacrumbs.shedlock.core.ClockProvider;
import net.javacrumbs.shedlock.core.LockConfiguration;
import net.javacrumbs.shedlock.core.LockProvider;
import net.javacrumbs.shedlock.provider.jdbctemplate.JdbcTemplateLockProvider;
import org.springframework.jdbc.core.JdbcTemplate;

/** Prints the nanoseconds of each uncontended lock and unlock, on Tenure and on JDBC in turn. See ./lock-cost. */
public final class LockCost {
    private static final int WARM_UP_ROUNDS = 500;

    private LockCost() {}

    public static void main(String[] args) {
        int rounds = Integer.parseInt(args[1]);
        try (var pool = new HikariDataSource()) {
            pool.setJdbcUrl(args[0]);
            var database = new JdbcTemplate(pool);
            database.execute("CREATE TABLE IF NOT EXISTS shedlock (name VARCHAR(64) PRIMARY KEY,"
                    + " lock_until TIMESTAMP NOT NULL, locked_at TIMESTAMP NOT NULL, locked_by VARCHAR(255) NOT NULL)");
            var jdbc = new JdbcTemplateLockProvider(database);
            var tenure = new TenureLockProvider();
            for (int round = -WARM_UP_ROUNDS; round < rounds; round++) {
                long onTenure = time(tenure);
                long onJdbc = time(jdbc);
                if (round >= 0) {
                    System.out.println(onTenure + " Tenure\n" + onJdbc + " JDBC");
                }
            }
        }
    }

    private static long time(LockProvider provider) {
        var configuration = new LockConfiguration(ClockProvider.now(), "bench", Duration.ofMinutes(10), Duration.ZERO);
        long start = System.nanoTime();
        provider.lock(configuration).orElseThrow().unlock();
        return System.nanoTime() - start;
    }
}
