import java.io.File;

/** Waits for its work in a shutdown hook, and only then keeps the result. */
public class App {
  public static void main(String[] args) throws Exception {
    ProcessBuilder work = new ProcessBuilder("./work").redirectOutput(new File("output"));
    Thread main = Thread.currentThread();
    Runtime.getRuntime().addShutdownHook(new Thread(() -> join(main)));
    work.start().waitFor();
    new File("output").renameTo(new File("result"));
  }

  private static void join(Thread thread) {
    try {
      thread.join();
    } catch (InterruptedException error) {
      throw new IllegalStateException(error);
    }
  }
}
