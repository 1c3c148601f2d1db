import java.net.InetSocketAddress;
import java.util.Map;
import org.apache.hadoop.conf.Configuration;
import org.apache.iceberg.CatalogUtil;
import org.apache.iceberg.rest.RESTCatalogAdapter;
import org.apache.iceberg.rest.RESTCatalogServlet;
import org.eclipse.jetty.ee10.servlet.ServletContextHandler;
import org.eclipse.jetty.ee10.servlet.ServletHolder;
import org.eclipse.jetty.server.Server;

/**
 * Serves Apache Iceberg's reference REST catalog. Iceberg's own launcher, RESTCatalogServer, cannot be limited to loopback.
 * Usage: java Catalog.java PORT FOLDER
 */
public class Catalog {
  public static void main(String[] args) throws Exception {
    var options = Map.of("type", "jdbc", "uri", "jdbc:sqlite:" + args[1] + "/catalog.db", "jdbc.schema-version", "V1", "warehouse", "file://" + args[1]);
    var catalog = CatalogUtil.buildIcebergCatalog("test", options, new Configuration());
    var handler = new ServletContextHandler();
    handler.addServlet(new ServletHolder(new RESTCatalogServlet(new RESTCatalogAdapter(catalog))), "/*");
    var server = new Server(new InetSocketAddress("127.0.0.1", Integer.parseInt(args[0])));
    server.setHandler(handler);
    server.start();
    server.join();
  }
}
