/** The gRPC server that the lab's replacements for Pulumi's plugins share. */
import { flushCompileCache } from "node:module";
import grpc from "@grpc/grpc-js";

/** An error that sends `metadata` to the engine along with its message. */
export class ErrorWithMetadata extends Error {
  readonly metadata = new grpc.Metadata();
}

/** Handlers by method name. Each declares its own request type. */
type Handlers = Record<string, (request: never) => unknown>;

/** Serves on loopback until the engine exits. Methods without a handler are "unimplemented". */
export function listen(service: grpc.ServiceDefinition, handlers: Handlers): void {
  const server = new grpc.Server({
    "grpc.max_receive_message_length": -1,
    "grpc.max_send_message_length": -1,
  });
  const methods = Object.entries(handlers).map(([name, handler]) => [name, toUnaryCall(handler)]);
  server.addService(service, Object.fromEntries(methods));
  server.bindAsync("127.0.0.1:0", grpc.ServerCredentials.createInsecure(), (error, port) => {
    if (error) throw error;
    // The engine reads the port from the first line of standard output.
    process.stdout.write(`${port}\n`);
  });

  const enginePid = process.ppid;
  setInterval(() => process.ppid === enginePid || process.exit(1), 200);
  // Node.js saves compiled code when it exits, but Pulumi ends a plugin with a signal.
  setInterval(flushCompileCache, 200);
}

function toUnaryCall(handler: Handlers[string]): grpc.handleUnaryCall<never, unknown> {
  return async ({ request }, callback) => {
    try {
      callback(null, await handler(request));
    } catch (error) {
      const metadata = error instanceof ErrorWithMetadata ? error.metadata : undefined;
      callback({ code: grpc.status.UNKNOWN, details: (error as Error).message, metadata });
    }
  };
}
