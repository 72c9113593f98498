package transport

import (
	"encoding/binary"
	"io"
	"math"
)

// messageType identifies a message of the TCP mapping.
type messageType uint8

const (
	// A client starts each TLS connection with one of these.
	msgSession       messageType = iota + 1 // a control connection
	msgRequestStream                        // a bidirectional stream; data is the session ID
	msgSendStream                           // a stream from the client; data is the session ID
	msgEventStream                          // the response to msgOpen; value is its number and data the session ID

	// The server responds with one of these.
	msgAccept // value is the stream number and data the session ID
	msgReject // value is a RejectCode and data the reason

	// These are sent on a control connection.
	msgPing
	msgPong
	msgOpen  // the server asks for an event stream; value is the stream number
	msgStop  // the sender no longer reads a stream; value is the stream number, and data why it did not connect
	msgClose // value is a CloseCode and data the reason
)

// messageHeaderBytes is the size of a message's type, data length and value.
const messageHeaderBytes = 10

type message struct {
	kind  messageType
	value uint64
	data  string // truncated to 255 bytes
}

func (m message) encode() []byte {
	data := m.data[:min(len(m.data), math.MaxUint8)]
	b := append(make([]byte, 0, messageHeaderBytes+len(data)), byte(m.kind), byte(len(data)))
	return append(binary.BigEndian.AppendUint64(b, m.value), data...)
}

// messageReader reads messages and nothing beyond them. It can continue after a timeout.
type messageReader struct {
	src io.Reader
	buf [messageHeaderBytes + math.MaxUint8]byte
	n   int // bytes in buf
}

func (r *messageReader) next() (message, error) {
	for {
		size := messageHeaderBytes
		if r.n >= messageHeaderBytes {
			size += int(r.buf[1])
		}
		if r.n == size {
			r.n = 0
			value := binary.BigEndian.Uint64(r.buf[2:])
			return message{messageType(r.buf[0]), value, string(r.buf[messageHeaderBytes:size])}, nil
		}
		n, err := io.ReadFull(r.src, r.buf[r.n:size])
		if r.n += n; err != nil {
			return message{}, err
		}
	}
}

// RejectCode is the reason that a server rejected a TCP connection.
type RejectCode uint64

// Reject codes.
const (
	RejectMalformed      RejectCode = iota + 1 // the first message is invalid
	RejectRefused                              // the server is shutting down or at a connection limit
	RejectUnknownSession                       // the session has ended, or belongs to another node or certificate
	RejectStreamLimit                          // the session or its user has too many streams
)

// RejectError reports that the server rejected a TCP connection after the TLS handshake.
type RejectError struct {
	Code   RejectCode
	Reason string
}

// Error includes the server's reason.
func (e *RejectError) Error() string { return "server rejected the connection: " + e.Reason }
