// Package udp wraps a UDP socket for quic-go. It adds generic receive offload (UDP_GRO) and accepts handshake
// datagrams that are larger than quic-go's buffers. The Python client sends 4,096-byte handshake datagrams on
// loopback.
//
// quic-go reads through ReadBatch, from one goroutine. ReadBatch copies each datagram into the caller's buffer,
// because quic-go queues packets and has no hook for releasing a buffer that it does not own.
package udp
