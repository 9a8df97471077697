package example;

import java.sql.Connection;
import java.sql.SQLException;
import javax.sql.DataSource;
import org.springframework.beans.factory.config.BeanPostProcessor;
import org.springframework.jdbc.datasource.DelegatingDataSource;
import org.springframework.stereotype.Component;

/** Gives each connection the schema of the thread that takes it from the pool. */
@Component
public class Tenants implements BeanPostProcessor {
    static final ThreadLocal<String> CURRENT = ThreadLocal.withInitial(() -> "public");

    @Override
    public Object postProcessAfterInitialization(Object bean, String name) {
        if (!(bean instanceof DataSource pool)) {
            return bean;
        }
        return new DelegatingDataSource(pool) {
            @Override
            public Connection getConnection() throws SQLException {
                Connection connection = super.getConnection();
                connection.setSchema(CURRENT.get());
                return connection;
            }
        };
    }
}
