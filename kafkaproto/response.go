package kafkaproto

import (
	"encoding/binary"
	"slices"
	"sync"

	"github.com/felixlog/felix/broker"
	"github.com/felixlog/felix/internal/budget"
)

// response is an encoded response. The record batches of a Fetch response are kept as separate chunks and spliced in
// by a vectored write or sendfile, so they are never copied.
type response struct {
	head       []byte         // everything except the chunks, starting with the length prefix
	spliceAt   []int          // chunk i is written before head[spliceAt[i]:]; ascending
	chunks     []broker.Chunk // released after the write
	chunkBytes int            // total size of chunks
	memory     *budget.Budget
	charge     int64 // bytes to release from memory after the write
}

var responsePool = sync.Pool{New: func() any { return &response{head: make([]byte, 0, initialResponseBytes)} }}

const (
	initialResponseBytes   = 512
	maxResponseHeaderBytes = 9
	// maxPooledResponseBytes is the largest response buffer that is returned to the pool.
	maxPooledResponseBytes = 64 << 10
)

func newResponse() *response { return responsePool.Get().(*response) }

// begin appends a placeholder for the length prefix and the response header. The ApiVersions header never has tagged
// fields, because the client parses it before it knows the supported versions.
func (r *response) begin(correlationID int32, a *api, version int16) {
	r.head = append(r.head, 0, 0, 0, 0)
	r.head = binary.BigEndian.AppendUint32(r.head, uint32(correlationID))
	if a.isFlexible(version) && a.key != keyAPIVersions {
		r.head = append(r.head, 0)
	}
}

// splice inserts chunks after the bytes encoded so far.
func (r *response) splice(chunks []broker.Chunk) {
	for _, c := range chunks {
		r.spliceAt = append(r.spliceAt, len(r.head))
		r.chunks = append(r.chunks, c)
		r.chunkBytes += c.Len()
	}
}

// size returns the length of the response on the wire.
func (r *response) size() int { return len(r.head) + r.chunkBytes }

// seal fills in the length prefix.
func (r *response) seal() {
	binary.BigEndian.PutUint32(r.head, uint32(r.size()-4))
}

// appendTo appends the response's buffers to vecs in wire order. For a region, it appends a nil buffer to vecs and the
// region to regions.
func (r *response) appendTo(vecs [][]byte, regions []*broker.Region) ([][]byte, []*broker.Region) {
	from := 0
	for i, c := range r.chunks {
		if at := r.spliceAt[i]; at > from {
			vecs = append(vecs, r.head[from:at])
			from = at
		}
		if c.Region != nil {
			vecs, regions = append(vecs, nil), append(regions, c.Region)
		} else if len(c.Data) > 0 {
			vecs = append(vecs, c.Data)
		}
	}
	if from < len(r.head) {
		vecs = append(vecs, r.head[from:])
	}
	return vecs, regions
}

func hasRegion(chunks []broker.Chunk) bool {
	return slices.ContainsFunc(chunks, func(c broker.Chunk) bool { return c.Region != nil })
}

// loadRegions replaces the response's regions with verified copies, which its memory charge already covers. It may wait
// for the disk.
func (r *response) loadRegions() error {
	for i, c := range r.chunks {
		if c.Region == nil {
			continue
		}
		loaded, err := c.Region.Load()
		if err != nil {
			return err
		}
		c.Ref.Release()
		r.chunks[i] = loaded
	}
	return nil
}

// release frees the response's chunks and memory charge and returns it to the pool.
func (r *response) release() {
	for i := range r.chunks {
		r.chunks[i].Ref.Release()
	}
	clear(r.chunks)
	r.memory.Release(r.charge)
	if cap(r.head) > maxPooledResponseBytes || cap(r.chunks) > maxPooledChunks {
		return
	}
	r.head, r.spliceAt, r.chunks = r.head[:0], r.spliceAt[:0], r.chunks[:0]
	r.chunkBytes, r.memory, r.charge = 0, nil, 0
	responsePool.Put(r)
}

// maxPooledChunks is the largest chunk capacity of a response or fetchOp that is returned to its pool.
const maxPooledChunks = 1024
