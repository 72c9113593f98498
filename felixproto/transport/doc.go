// Package transport carries the streams of the native protocol over QUIC or over TLS on TCP. Both implement Conn and
// report the same error types. See docs/reference/native-protocol.md.
//
// This package may change in any release; see docs/reference/compatibility.md.
//
// # TCP
//
// Each stream has its own TLS connection, so the kernel provides flow control and a stalled stream delays no other. A
// control connection groups the streams into a session. It carries keep-alives, close codes and stream cancellations.
// There is no multiplexer: the calling goroutine encrypts, decrypts and makes the system calls.
//
// A failed write corrupts a tls.Conn, so TLS writes to a buffer. The stream sends the buffer without blocking, and
// starts a goroutine only for bytes that the socket does not accept. Later writes wait for that goroutine.
//
// # Invariants
//
//   - A reader gets io.EOF only after the peer has closed the stream. Any other end is an error.
//   - A stream closes its socket only after the peer has read everything, unless the stream is reset.
//   - A session has one goroutine. An idle stream has none, and no buffer except those of crypto/tls.
//
// # Lock order
//
// tcpStream.readMu, then tcpStream.mu, then session.mu or socket.mu.
package transport
