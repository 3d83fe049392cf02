// pgjdbc fails a COMMIT and goes on: `InJava HOST PORT`.
import java.sql.Connection;
import java.sql.DriverManager;
import java.sql.PreparedStatement;
import java.sql.ResultSet;
import java.sql.SQLException;

public class InJava {
    static final String LOOK =
            "SELECT current_setting('application_name') || ' ' || count(*) FROM child";

    static void insert(Connection db, String table, int number) throws SQLException {
        try (PreparedStatement insert = db.prepareStatement("INSERT INTO " + table + " VALUES (?)")) {
            insert.setInt(1, number);
            insert.executeUpdate();
        }
    }

    public static void main(String[] words) throws SQLException {
        String url = "jdbc:postgresql://" + words[0] + ":" + words[1] + "/app?user=app";
        try (Connection db = DriverManager.getConnection(url)) {
            db.createStatement().execute("SET application_name = 'marked'");
            db.setAutoCommit(false);
            insert(db, "child", 1);
            System.out.println("inserted");
            try {
                db.commit();
            } catch (SQLException error) {
                System.out.println(error.getSQLState());
            }
            db.setAutoCommit(true);
            ResultSet seen = db.createStatement().executeQuery(LOOK);
            seen.next();
            System.out.println(seen.getString(1));
            db.setAutoCommit(false);
            insert(db, "child", 2);
            insert(db, "parent", 2);
            db.commit();
        }
    }
}
