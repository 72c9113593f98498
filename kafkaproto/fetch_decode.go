package kafkaproto

import (
	"time"

	"github.com/felixlog/felix/internal/ids"
	"github.com/felixlog/felix/kafkaproto/internal/wire"
)

const (
	// maxFetchParts is the maximum number of partitions in a Fetch request.
	maxFetchParts = 100_000
	// fetchPartBytes is the request memory charged for each partition of a fetch.
	fetchPartBytes = 320
	// maxPooledFetchParts is the largest partition capacity of a fetchOp that is returned to the pool.
	maxPooledFetchParts = 256
)

// fetchRequest holds the top-level fields of a Fetch request.
type fetchRequest struct {
	replica       int32
	maxWait       time.Duration
	minBytes      int
	maxBytes      int
	readCommitted bool
	session       int32
	epoch         int32
	rack          []byte // points into the request
	forgotten     []partKey
}

// decode parses a Fetch request, storing its partitions in f.parts and copies of its topic names in f.names. It
// returns false if the request is malformed.
func (f *fetchOp) decode(body []byte) (req fetchRequest, ok bool) {
	r := wire.NewReader(body)
	flexible := f.api.isFlexible(f.version)
	req.replica, req.epoch = -1, finalSessionEpoch
	if f.version <= 14 {
		req.replica = r.Int32()
	}
	req.maxWait = time.Duration(r.Int32()) * time.Millisecond
	req.minBytes = int(r.Int32())
	req.maxBytes = int(r.Int32())
	req.readCommitted = r.Int8() == 1
	if f.version >= 7 {
		req.session, req.epoch = r.Int32(), r.Int32()
	}
	for range r.ArrayLen(flexible, 2) {
		f.decodeTopic(&r, flexible)
		if r.Failed() {
			return req, false
		}
	}
	if f.version >= 7 {
		for range r.ArrayLen(flexible, 2) {
			req.forgotten = f.decodeForgotten(&r, flexible, req.forgotten)
			if r.Failed() {
				return req, false
			}
		}
	}
	if f.version >= 11 {
		req.rack, _ = r.StringBytes(flexible)
	}
	if flexible {
		r.Tags(func(tag uint32, content []byte) {
			if tag == 1 && f.version >= 15 { // ReplicaState
				state := wire.NewReader(content)
				req.replica = state.Int32()
				if state.Failed() {
					r.Fail()
				}
			}
		})
	}
	return req, !r.Failed()
}

func (f *fetchOp) decodeTopic(r *wire.Reader, flexible bool) {
	name, id := f.decodeTopicName(r, flexible)
	n := max(r.ArrayLen(flexible, 16), 0)
	if len(f.parts)+n > maxFetchParts || !f.reserve(n) {
		r.Fail()
		return
	}
	for range n {
		p := f.addPart()
		p.name, p.id = name, id
		p.index = r.Int32()
		p.epoch, p.lastEpoch = ids.NoEpoch, ids.NoEpoch
		if f.version >= 9 {
			p.epoch = ids.LeaderEpoch(r.Int32())
		}
		p.offset = ids.Offset(r.Int64())
		if f.version >= 12 {
			p.lastEpoch = ids.LeaderEpoch(r.Int32())
		}
		if f.version >= 5 {
			p.hasLogStart = ids.Offset(r.Int64()) != ids.NoOffset // its value matters only for followers
		}
		p.maxBytes = int(r.Int32())
		if flexible {
			r.SkipTags()
		}
		if r.Failed() {
			return
		}
	}
	if flexible {
		r.SkipTags()
	}
}

// decodeTopicName reads a topic name, or a topic ID in version 13 and later.
func (f *fetchOp) decodeTopicName(r *wire.Reader, flexible bool) (name string, id ids.TopicID) {
	if f.version >= 13 {
		return "", r.UUID()
	}
	b, _ := r.StringBytes(flexible)
	from := len(f.names)
	f.names = append(f.names, b...)
	return unsafeString(f.names[from:]), id
}

// decodeForgotten reads one topic of forgotten_topics_data and appends its partitions to out.
func (f *fetchOp) decodeForgotten(r *wire.Reader, flexible bool, out []partKey) []partKey {
	name, id := f.decodeTopicName(r, flexible)
	n := max(r.ArrayLen(flexible, 4), 0)
	if len(out)+n > maxFetchParts {
		r.Fail()
		return nil
	}
	for range n {
		out = append(out, partKey{name: name, id: id, index: r.Int32()})
	}
	if flexible {
		r.SkipTags()
	}
	return out
}

// reserve acquires request memory for n more partitions, waiting if necessary. It returns false if the server closes
// first.
func (f *fetchOp) reserve(n int) bool {
	if len(f.parts)+n <= maxPooledFetchParts {
		return true // small fetches use pooled memory and are not charged
	}
	pool, frame, bytes := f.srv.requestMemory, &f.conn.in.memory, int64(n)*fetchPartBytes
	if f.memory.Bytes() == 0 {
		f.memory.Owner, f.memory.Conn = frame.Owner, frame.Conn
	}
	if pool.TryAcquire(&f.memory, bytes) {
		return true
	}
	// The pool avoids deadlock by always serving its oldest reservation, so a goroutine must not wait on one
	// reservation while it holds another. Move the request buffer's charge into f.memory for the wait.
	frameBytes := frame.Bytes()
	pool.Resize(&f.memory, f.memory.Bytes()+frameBytes)
	pool.Release(frame)
	err := pool.Acquire(f.srv.ctx, &f.memory, bytes)
	pool.Resize(frame, frameBytes)
	pool.Resize(&f.memory, f.memory.Bytes()-frameBytes)
	return err == nil
}

// addPart appends an empty partition whose waiter calls onWake with the partition's index.
func (f *fetchOp) addPart() *fetchPart {
	i := len(f.parts)
	if i < cap(f.parts) {
		f.parts = f.parts[:i+1]
	} else {
		f.parts = append(f.parts, fetchPart{})
	}
	p := &f.parts[i]
	if p.waiter.Notify == nil {
		p.waiter.Notify = func(err error) { f.onWake(i, err) }
	}
	return p
}
