// The HTTP/2 counterparts of the checks, because Python has none.
//
//   serve NAME PORT    responds to gRPC calls on PORT with NAME, and accepts upgrades on the next port
//   call URL COUNT     makes concurrent gRPC calls on one connection, and prints a line for each: NAME, or the gRPC status
import { once } from "node:events";
import http from "node:http";
import http2 from "node:http2";

const GRPC = { "content-type": "application/grpc" };
const EMPTY_MESSAGE = Buffer.alloc(5);

async function serve(name, port) {
  const grpc = http2.createServer((request, response) => {
    request.resume().on("end", () => {
      response.writeHead(200, { ...GRPC, "x-pod": name });
      response.addTrailers({ "grpc-status": "0" });
      response.end(EMPTY_MESSAGE);
    });
  });
  const echo = http.createServer().on("upgrade", (request, socket) => {
    socket.write(`HTTP/1.1 101 Switching Protocols\r\nconnection: upgrade\r\nupgrade: ${request.headers.upgrade}\r\n\r\n`);
    socket.on("error", () => socket.destroy()).pipe(socket);
  });
  await once(grpc.listen(port), "listening");
  await once(echo.listen(port + 1), "listening");
  console.log("listening");
}

async function call(url, count) {
  const session = http2.connect(url).on("error", () => session.destroy());
  const one = () => new Promise((resolve) => {
    const seen = {};
    const record = (headers) => Object.assign(seen, headers);
    session.request({ ...GRPC, ":method": "POST", ":path": new URL(url).pathname, te: "trailers" })
      .on("response", record)
      .on("trailers", record)
      .on("error", () => resolve("failed"))
      .on("close", () => resolve(seen["grpc-status"] === "0" ? seen["x-pod"] : `status ${seen["grpc-status"]}`))
      .resume()
      .end(EMPTY_MESSAGE);
  });
  console.log((await Promise.all(Array.from({ length: count }, one))).join("\n"));
  session.close();
}

const [command, subject, number] = process.argv.slice(2);
await { serve, call }[command](subject, Number(number));
