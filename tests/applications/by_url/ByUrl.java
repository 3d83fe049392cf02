import java.sql.DriverManager;

/** `ByUrl DRIVER SQL`: runs a statement at DATABASE_URL, with pgjdbc's defaults. */
public class ByUrl {
    public static void main(String[] words) throws Exception {
        try (var session = DriverManager.getConnection(System.getenv("DATABASE_URL"))) {
            session.createStatement().execute(words[1]);
        }
    }
}
