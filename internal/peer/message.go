package peer

import (
	"bufio"
	"encoding/binary"
	"fmt"
	"io"
)

const (
	// MaxMessageBytes is the maximum size of a request or response body.
	MaxMessageBytes    = 128 << 20
	messageHeaderBytes = 12
	writeBufferBytes   = 16 << 10 // one TLS record
)

// message is a request or a response. Its frame holds the fields in this order, big-endian.
type message struct {
	id        uint64
	timeoutMs uint32 // of a request; 0 means none; see also cancelTimeout
	body      []byte
}

func (m message) write(w io.Writer) error {
	var header [messageHeaderBytes]byte
	binary.BigEndian.PutUint64(header[:], m.id)
	binary.BigEndian.PutUint32(header[8:], m.timeoutMs)
	return WriteFrame(w, header[:], m.body)
}

// readMessage reads one message. It calls reserve with the size before it allocates the memory.
func readMessage(r io.Reader, maxBodyBytes int, reserve func(size int64) error) (message, error) {
	size, err := readFrameSize(r, make([]byte, FrameHeaderBytes), messageHeaderBytes+maxBodyBytes)
	if err != nil {
		return message{}, err
	}
	if size < messageHeaderBytes {
		return message{}, fmt.Errorf("%w: invalid message header", ErrMalformed)
	}
	if err := reserve(int64(size)); err != nil {
		return message{}, err
	}
	b := make([]byte, size)
	if _, err := io.ReadFull(r, b); err != nil {
		return message{}, err
	}
	return message{
		id: binary.BigEndian.Uint64(b), timeoutMs: binary.BigEndian.Uint32(b[8:]), body: b[messageHeaderBytes:],
	}, nil
}

// writeLoop writes the items of queue to c, flushing whenever the queue is empty, until done is closed.
func writeLoop[T interface{ write(io.Writer) error }](c *Conn, queue <-chan T, done <-chan struct{}) error {
	defer func() { _ = c.Close() }() // stops the reader
	w := bufio.NewWriterSize(c, writeBufferBytes)
	for {
		select {
		case <-done:
			return nil
		case item := <-queue:
			err := item.write(w)
			if err == nil && len(queue) == 0 {
				err = w.Flush()
			}
			if err != nil {
				return err
			}
		}
	}
}
