import static java.nio.charset.StandardCharsets.UTF_8;
import static java.util.concurrent.TimeUnit.MILLISECONDS;

import com.google.gson.Gson;
import com.google.gson.annotations.SerializedName;
import io.grpc.CallOptions;
import io.grpc.ClientCall;
import io.grpc.Grpc;
import io.grpc.InsecureChannelCredentials;
import io.grpc.ManagedChannel;
import io.grpc.Metadata;
import io.grpc.MethodDescriptor;
import io.grpc.MethodDescriptor.MethodType;
import io.grpc.Status;
import io.grpc.TlsChannelCredentials;
import java.io.BufferedReader;
import java.io.ByteArrayInputStream;
import java.io.File;
import java.io.IOException;
import java.io.InputStream;
import java.io.InputStreamReader;
import java.io.UncheckedIOException;
import java.util.ArrayList;
import java.util.Arrays;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.Objects;
import java.util.concurrent.Executors;
import java.util.concurrent.Semaphore;
import java.util.concurrent.locks.LockSupport;
import java.util.stream.Collectors;
import java.util.stream.IntStream;
import java.util.zip.CRC32;

/** The grpc-java client of chaos/clients. driver.py describes its input and output. Usage: Client CERTIFICATE HOST */
public final class Client {
  private static final Gson JSON = new Gson();
  private static final byte[] TEXT = IntStream.range(0, 600_000).mapToObj(Integer::toString).collect(Collectors.joining(",")).getBytes(UTF_8);
  private static final Map<String, MethodType> SHAPES = Map.of(
      "unary_unary", MethodType.UNARY, "unary_stream", MethodType.SERVER_STREAMING,
      "stream_unary", MethodType.CLIENT_STREAMING, "stream_stream", MethodType.BIDI_STREAMING);

  record Step(String action, int amount) {}

  record Command(@SerializedName("do") String verb, int connection, String target, String transport,
      int keepalive, int call, String shape, String plan, int deadline, List<Step> steps) {}

  record Connection(ManagedChannel channel, Map<Integer, Semaphore> releases) {}

  static final class Bytes implements MethodDescriptor.Marshaller<byte[]> {
    @Override
    public InputStream stream(byte[] message) {
      return new ByteArrayInputStream(message);
    }

    @Override
    public byte[] parse(InputStream stream) {
      try {
        return stream.readAllBytes();
      } catch (IOException error) {
        throw new UncheckedIOException(error);
      }
    }
  }

  static final class Call extends ClientCall.Listener<byte[]> implements Runnable {
    final Semaphore released = new Semaphore(0);
    /** Gets a permit for each message, and one for the end of the call. */
    private final Semaphore arrived = new Semaphore(0);
    private final CRC32 digest = new CRC32();
    private final Command command;
    private final ClientCall<byte[], byte[]> rpc;
    private int messages;
    private volatile Map<String, Object> result;

    Call(ManagedChannel channel, Command command) {
      this.command = command;
      var method = MethodDescriptor.newBuilder(new Bytes(), new Bytes()).setType(SHAPES.get(command.shape)).setFullMethodName("test.Pod/Call");
      var options = command.deadline > 0 ? CallOptions.DEFAULT.withDeadlineAfter(command.deadline, MILLISECONDS) : CallOptions.DEFAULT;
      rpc = channel.newCall(method.build(), options);
    }

    @Override
    public void onMessage(byte[] message) {
      messages++;
      digest.update(message);
      digest.update('\n');
      arrived.release();
    }

    @Override
    public void onClose(Status status, Metadata metadata) {
      var trailers = new HashMap<String, List<String>>();
      for (var name : metadata.keys()) {
        var values = new ArrayList<String>();
        if (name.endsWith(Metadata.BINARY_HEADER_SUFFIX)) {
          metadata.getAll(Metadata.Key.of(name, Metadata.BINARY_BYTE_MARSHALLER)).forEach(value -> values.add(new String(value, UTF_8)));
        } else if (!name.startsWith(":")) {
          metadata.getAll(Metadata.Key.of(name, Metadata.ASCII_STRING_MARSHALLER)).forEach(values::add);
        }
        trailers.put(name, values);
      }
      result = Map.of("status", status.getCode().value(), "reason", Objects.toString(status.getDescription(), ""),
          "messages", messages, "digest", digest.getValue(), "trailers", trailers);
      arrived.release();
    }

    private void read() {
      if (result == null) {
        rpc.request(1);
        arrived.acquireUninterruptibly();
      }
    }

    @Override
    public void run() {
      var headers = new Metadata();
      headers.put(Metadata.Key.of("test_plan-bin", Metadata.BINARY_BYTE_MARSHALLER), command.plan.getBytes(UTF_8));
      rpc.start(this, headers);
      for (int index = 0; index < command.steps.size(); index++) {
        var step = command.steps.get(index);
        switch (step.action) {
          case "send" -> rpc.sendMessage(Arrays.copyOfRange(TEXT, index, index + step.amount));
          case "close" -> rpc.halfClose();
          case "read" -> read();
          case "sleep" -> LockSupport.parkNanos(MILLISECONDS.toNanos(step.amount));
          case "cancel" -> rpc.cancel("cancelled by the script", null);
          case "hold" -> {
            emit(Map.of("call", command.call));
            released.acquireUninterruptibly();
          }
          default -> throw new IllegalArgumentException(step.action);
        }
      }
      while (result == null) {
        read();
      }
      emit(Map.of("call", command.call, "result", result));
    }
  }

  private static void emit(Map<String, Object> event) {
    System.out.writeBytes((JSON.toJson(event) + "\n").getBytes(UTF_8));
    System.out.flush();
  }

  private static Connection connect(Command command, File certificate, String host) throws IOException {
    var security = command.transport.equals("h2")
        ? TlsChannelCredentials.newBuilder().trustManager(certificate).build()
        : InsecureChannelCredentials.create();
    var builder = Grpc.newChannelBuilder(command.target, security).overrideAuthority(host);
    if (command.keepalive > 0) {
      builder.keepAliveTime(command.keepalive, MILLISECONDS);
    }
    return new Connection(builder.build(), new HashMap<>());
  }

  public static void main(String[] arguments) throws IOException {
    var connections = new HashMap<Integer, Connection>();
    var threads = Executors.newCachedThreadPool();
    var input = new BufferedReader(new InputStreamReader(System.in, UTF_8));
    // Loading Netty and its TLS library takes seconds, which must not count as a hang of the first calls. An idle channel sends nothing.
    Grpc.newChannelBuilder("127.0.0.1:1", TlsChannelCredentials.create()).build().shutdownNow();
    emit(Map.of("ready", true));
    for (var line = input.readLine(); line != null; line = input.readLine()) {
      var command = JSON.fromJson(line, Command.class);
      var connection = connections.get(command.connection);
      switch (command.verb) {
        case "connect" -> connections.put(command.connection, connect(command, new File(arguments[0]), arguments[1]));
        case "release" -> connection.releases.get(command.call).release();
        case "disconnect" -> connections.remove(command.connection).channel.shutdownNow();
        case "start" -> {
          var call = new Call(connection.channel, command);
          connection.releases.put(command.call, call.released);
          threads.execute(call);
        }
        default -> throw new IllegalArgumentException(command.verb);
      }
    }
    System.exit(0);
  }
}
