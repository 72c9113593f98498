package kafkaproto

import (
	"bytes"
	"encoding/binary"
	"errors"
	"math"
	"time"

	"github.com/felixlog/felix/broker"
	"github.com/felixlog/felix/internal/buf"
	"github.com/felixlog/felix/internal/errcode"
	"github.com/felixlog/felix/kafkaproto/internal/wire"
	"github.com/felixlog/felix/log/recordbatch"
	"github.com/felixlog/felix/metadata"
)

// Large Produce requests are streamed: each partition's batch is read into its own buffer and appended before the
// next is read. The batch is validated and written while it is in the CPU cache, only one batch is charged to the
// budget at a time, and the log's tail cache retains no unrelated bytes.
//
// If a streamed request is malformed or truncated, its earlier batches stay appended. No response is sent, so the
// producer retries as it would after a lost response. Likewise, a transactional batch in a request without a
// transactional ID fails all partitions except those that were appended before it arrived.

const (
	// minStreamedBytes is the size of the smallest request that is streamed.
	minStreamedBytes = 128 << 10
	// maxStreamedHeaderBytes limits the header of a streamed request. A request with a longer client ID is buffered
	// instead.
	maxStreamedHeaderBytes = 1 << 10
)

// readStreamedHeader peeks at a request of size bytes and reports whether it should be streamed. If so, it consumes
// the header and returns it with the size of the body. h.ClientID is valid until the next read.
func (c *conn) readStreamedHeader(size int) (a *api, h wire.RequestHeader, body int, ok bool) {
	const fixed = 2 + 2 + 4 + 2
	if size < minStreamedBytes || !c.authenticated || c.sasl.expectsRawToken() || c.sessionExpired() ||
		c.in.fill(fixed) != nil || !c.refreshIdentity() {
		return nil, h, 0, false // the next read reports any I/O error again
	}
	in := &c.in
	r := wire.NewReader(in.buffer.b[in.r:in.w])
	h = r.FixedHeader()
	a = c.srv.apis.find(h.Key)
	if h.Key != keyProduce || a == nil || !a.supports(h.Version) {
		return nil, h, 0, false
	}
	need := fixed + max(int(r.Int16()), 0)
	flexible := a.isFlexible(h.Version)
	if flexible {
		need++ // an empty tag section
	}
	if need > maxStreamedHeaderBytes || in.fill(need+1) != nil {
		return nil, h, 0, false
	}
	if flexible && in.buffer.b[in.r+need-1] != 0 {
		return nil, h, 0, false
	}
	if first := in.buffer.b[in.r+need]; flexible && first != 0 || !flexible && first != 0xff {
		return nil, h, 0, false // a transactional request is buffered, so that its partitions are verified together
	}
	h.ClientID = in.buffer.b[in.r+fixed:][:max(int(int16(binary.BigEndian.Uint16(in.buffer.b[in.r+fixed-2:]))), 0)]
	in.r += need
	return a, h, size - need, true
}

// streamProduce reads and handles a Produce body of size bytes. An error closes the connection.
func (c *conn) streamProduce(a *api, h wire.RequestHeader, size int) error {
	k := callPool.Get().(*call)
	*k = call{ctx: c.srv.ctx, srv: c.srv, conn: c, api: a, version: h.Version, correlationID: h.CorrelationID}
	defer func() {
		*k = call{}
		callPool.Put(k)
	}()
	s := bodyStream{c: c, remaining: size}
	c.in.beginTransfer(size)
	k.slot, c.used = c.newSlot(), true
	c.markAnonymous()
	p := newProduce(k)
	if p.image.Quotas(k.caller().Tenant) != nil {
		k.clientID = bytes.Clone(h.ClientID)
	}
	p.stream(&s, k)
	s.skip(s.remaining) // ignore trailing bytes
	c.in.endTransfer()
	c.lastRequest = time.Now()
	p.countAppended(k)
	if s.err != nil {
		if p.needsSync {
			p.commit() // consumers are waiting for the batches already appended
		}
		p.release()
		if errors.Is(s.err, wire.ErrMalformed) {
			c.srv.metrics.countRejection(rejectMalformed)
		}
		k.failure = errcode.InvalidRequest
		k.skipResponse()
		return s.err
	}
	if c.in.hasBufferedRequest() {
		c.cork()
	}
	p.finish(k)
	return nil
}

// stream decodes the request and appends each batch as it arrives. Read and decoding errors are left in s.err.
func (p *produceOp) stream(s *bodyStream, c *call) {
	flexible := p.api.isFlexible(p.version)
	s.skip(max(s.length(flexible, false), 0)) // the transactional ID, which is null
	p.acks = s.int16()
	p.timeout = time.Duration(s.int32()) * time.Millisecond
	requestErr := p.admit(c)
	for range s.count(flexible, 2) {
		if len(p.topics) >= maxProduceParts {
			s.fail(wire.ErrMalformed)
		}
		if s.err != nil {
			return
		}
		p.streamTopic(s, c, requestErr, flexible)
	}
	s.skipTags(flexible)
	for i := 0; s.transactional && requestErr == nil && i < len(p.parts); i++ {
		if p.parts[i].err != nil {
			p.parts[i].err = broker.ErrTransactional
		}
	}
}

func (p *produceOp) streamTopic(s *bodyStream, c *call, requestErr error, flexible bool) {
	p.topics = append(p.topics, produceTopic{})
	t := &p.topics[len(p.topics)-1]
	if p.version >= 13 {
		copy(t.id[:], s.next(len(t.id)))
	} else {
		n := max(s.length(flexible, false), 0)
		if n > math.MaxInt16 {
			s.fail(wire.ErrMalformed)
		}
		t.nameFrom = len(p.names)
		p.names = s.appendTo(p.names, n)
		t.nameEnd = len(p.names)
		t.name = p.names[t.nameFrom:t.nameEnd]
	}
	parts := max(s.count(flexible, 5), 0)
	if s.err != nil || len(p.parts)+parts > maxProduceParts || !p.reserve(c) {
		s.fail(wire.ErrMalformed)
		return
	}
	var topic *metadata.Topic
	err := requestErr
	if err == nil {
		topic, err = p.resolve(c, t)
	}
	t.name = nil // p.names may be reallocated
	for range parts {
		part := p.addPart()
		t.parts++
		part.topic, part.index = topic, s.int32()
		n := max(s.length(flexible, true), 0)
		if part.err = err; err != nil {
			header := s.next(min(n, recordbatch.HeaderSize))
			s.transactional = s.transactional || isTransactional(header)
			p.recordFirstBatch(t, part, header)
			s.skip(n - len(header))
		} else {
			p.streamPart(s, c, t, part, n)
		}
		s.skipTags(flexible)
		if !p.reserve(c) {
			s.fail(wire.ErrMalformed)
		}
		if s.err != nil {
			return
		}
	}
	s.skipTags(flexible)
}

// streamPart reads and appends the n bytes of records for one partition.
func (p *produceOp) streamPart(s *bodyStream, c *call, t *produceTopic, part *producePart, n int) {
	var sum recordbatch.Checksummer
	ref := s.readRecords(n, &sum)
	if ref == nil {
		return
	}
	if s.transactional = s.transactional || isTransactional(ref.Bytes()); s.transactional {
		part.err = broker.ErrTransactional
	} else {
		p.appendPart(c, t, part, broker.AppendInput{Records: ref.Bytes(), Owner: ref, HasCRC: true, CRC: sum.Sum()})
	}
	p.recordFirstBatch(t, part, ref.Bytes())
	ref.Release()
	p.srv.requestMemory.Resize(&p.conn.in.memory, c.reserved)
}

// bodyStream decodes Kafka primitives directly from the connection. As with wire.Reader, errors are sticky: after the
// first one, every read returns zero.
type bodyStream struct {
	c         *conn
	remaining int // unread bytes of the request
	err       error
	// transactional is set once a transactional batch has been read.
	transactional bool
}

func (s *bodyStream) fail(err error) {
	if s.err == nil {
		s.err = err
	}
	s.remaining = 0
}

// next returns the next n bytes, which are valid until the next read. n must not exceed readBufferBytes.
func (s *bodyStream) next(n int) []byte {
	if n > s.remaining || s.err != nil {
		s.fail(wire.ErrMalformed)
		return nil
	}
	in := &s.c.in
	if err := in.fill(n); err != nil {
		s.fail(err)
		return nil
	}
	b := in.buffer.b[in.r : in.r+n]
	in.r += n
	s.remaining -= n
	return b
}

func (s *bodyStream) int16() int16 {
	if b := s.next(2); b != nil {
		return int16(binary.BigEndian.Uint16(b))
	}
	return 0
}

func (s *bodyStream) int32() int32 {
	if b := s.next(4); b != nil {
		return int32(binary.BigEndian.Uint32(b))
	}
	return 0
}

func (s *bodyStream) uvarint() uint32 {
	var b [5]byte
	for i := range b {
		one := s.next(1)
		if one == nil {
			return 0
		}
		if b[i] = one[0]; b[i] < 0x80 {
			r := wire.NewReader(b[:i+1])
			if v := r.Uvarint(); !r.Failed() {
				return v
			}
			break
		}
	}
	s.fail(wire.ErrMalformed)
	return 0
}

// length reads a length prefix and returns -1 for null. wide selects the int32 prefix of bytes and arrays instead of
// the int16 prefix of strings.
func (s *bodyStream) length(flexible, wide bool) int {
	n := 0
	switch {
	case flexible:
		n = int(s.uvarint()) - 1
	case wide:
		n = int(s.int32())
	default:
		n = int(s.int16())
	}
	if n < -1 || n > s.remaining {
		s.fail(wire.ErrMalformed)
	}
	if s.err != nil {
		return -1
	}
	return n
}

// count reads the length of an array whose elements occupy at least minElemBytes each.
func (s *bodyStream) count(flexible bool, minElemBytes int) int {
	n := s.length(flexible, true)
	if n > s.remaining/minElemBytes {
		s.fail(wire.ErrMalformed)
		return 0
	}
	return n
}

func (s *bodyStream) skipTags(flexible bool) {
	if !flexible {
		return
	}
	n := int64(s.uvarint())
	if n > int64(s.remaining/2) {
		s.fail(wire.ErrMalformed)
	}
	for i := int64(0); i < n && s.err == nil; i++ {
		s.uvarint()
		s.skip(int(s.uvarint()))
	}
}

// read reads between 1 and len(dst) bytes, or 0 on error.
func (s *bodyStream) read(dst []byte) int {
	in := &s.c.in
	dst = dst[:min(len(dst), s.remaining)]
	n := 0
	if have := in.w - in.r; have > 0 {
		n = copy(dst, in.buffer.b[in.r:in.w])
		in.r += n
	} else {
		in.releaseIfEmpty()
		var err error
		if n, err = in.readSome(dst); err != nil {
			s.fail(err)
			return 0
		}
	}
	s.remaining -= n
	return n
}

func (s *bodyStream) skip(n int) {
	if n > s.remaining {
		s.fail(wire.ErrMalformed)
	}
	var sink [4 << 10]byte
	for n > 0 && s.err == nil {
		n -= s.read(sink[:min(n, len(sink))])
	}
}

// appendTo appends the next n bytes to dst, which grows as they arrive.
func (s *bodyStream) appendTo(dst []byte, n int) []byte {
	for n > 0 && s.err == nil {
		piece := s.next(min(n, readBufferBytes))
		dst = append(dst, piece...)
		n -= len(piece)
	}
	return dst
}

// readRecords reads n bytes into a new buffer and adds them to the checksum sum. The buffer grows as data arrives,
// and the caller must release it. It returns nil on error.
func (s *bodyStream) readRecords(n int, sum *recordbatch.Checksummer) *buf.Ref {
	c := s.c
	if n > s.remaining || s.err != nil {
		s.fail(wire.ErrMalformed)
		return nil
	}
	ref, err := c.acquireBuffer(min(n, max(initialBufferBytes, 4*c.in.largestRequest)))
	if err != nil {
		s.fail(err)
		return nil
	}
	for got := 0; got < n; {
		if ref, err = c.growIfFull(ref, got, n); err != nil {
			s.fail(err)
			return nil
		}
		m := s.read(ref.Bytes()[got:])
		if s.err != nil {
			ref.Release()
			return nil
		}
		sum.Add(ref.Bytes()[got : got+m])
		got += m
	}
	c.in.largestRequest = max(c.in.largestRequest, n)
	return ref
}
