package kafkaproto

import (
	"cmp"
	"context"
	"reflect"

	"github.com/twmb/franz-go/pkg/kmsg"
	"go.uber.org/zap"

	"github.com/felixlog/felix/internal/budget"
	"github.com/felixlog/felix/internal/errcode"
	"github.com/felixlog/felix/internal/stall"
)

// Four rules limit the memory of a request. See docs/design/flow-control.md.
//
//  1. Before decoding, decodeBody reserves a multiple of the decoded size. That covers every handler that adds one
//     entry of fixed size to its response for each entry of the request.
//  2. A handler that expands an entry, such as a topic into its partitions, calls reserve first.
//  3. A handler that lists the node's state cannot know the size in advance, so only a few run at once.
//  4. reply measures the response and charges it before it is encoded.

const (
	// workingSetFactor is the memory that a request needs, as a multiple of its decoded size.
	workingSetFactor = 4
	// maxUnreservedBytes is the estimate up to which a request is not charged. Heartbeats and other small requests
	// therefore never wait for large ones.
	maxUnreservedBytes = 16 << 10
	// minRequestMemoryLimit is the lowest limit on the memory of one request.
	minRequestMemoryLimit = 32 << 20
	// maxListings is the number of requests that may list state at once. One user gets half of them.
	maxListings = 4
)

var errRequestTooLarge = errcode.New(errcode.PolicyViolation,
	"the request needs more than a quarter of the node's memory_budget_bytes: split it into smaller requests")

// requestMemoryLimit returns the most memory that one request may need, which is a quarter of the node's budget.
func (s *Server) requestMemoryLimit() int64 {
	return max(s.responseMemory.Guarantee()*5/2, minRequestMemoryLimit)
}

// reserve waits until the handler may allocate n more bytes, which stay charged until it returns. It fails if the
// request is over its limit or has been canceled, and then so does every later call.
func (c *call) reserve(n int64) error {
	if c.needed += n; c.needed > c.srv.requestMemoryLimit() {
		return errRequestTooLarge
	}
	if err := context.Cause(c.context()); err != nil || c.needed <= c.reserved+maxUnreservedBytes {
		return err
	}
	pool, memory, more := c.srv.requestMemory, &c.conn.in.memory, c.needed-c.reserved
	if !pool.TryAcquire(memory, more) {
		c.conn.uncork()
		if err := pool.Acquire(c.context(), memory, more); err != nil {
			return err
		}
	}
	c.reserved = c.needed
	return nil
}

// stopped returns an error if the request is over its limit or has been canceled. Handlers call it before each entry
// that needs the disk, another node or much CPU time.
func (c *call) stopped() error { return c.reserve(0) }

// rejectTooLarge logs and counts a request or response that is over the limit, and closes its connection. As for any
// oversized request in Kafka, there is no response, because one that reports an error per entry would be as large.
func (c *conn) rejectTooLarge(a *api) {
	caller := c.currentCaller()
	c.srv.metrics.countRejection(rejectTooLarge)
	c.srv.peerLog.Warn("request rejected", zap.Error(errRequestTooLarge), zap.String("api", a.name),
		zap.String("tenant", caller.Tenant), zap.String("principal", caller.Principal), zap.Stringer("remote", c.addr))
	c.close(errRequestTooLarge)
}

// listsState reports whether the size of the response depends on the node's state in a way that is unknown until the
// handler has copied that state. Such a handler runs in a listing slot.
func (c *call) listsState() bool {
	switch kmsg.Key(c.api.key) {
	case kmsg.ListGroups, kmsg.DescribeGroups, kmsg.ConsumerGroupDescribe, kmsg.ListTransactions, kmsg.DescribeACLs,
		kmsg.DescribeClientQuotas, kmsg.DescribeUserSCRAMCredentials, kmsg.ListConfigResources, kmsg.DescribeLogDirs,
		kmsg.ListPartitionReassignments, kmsg.DescribeTopicPartitions, kmsg.ShareGroupDescribe, kmsg.StreamsGroupDescribe:
		return true
	default:
		return false
	}
}

// newListingSlots returns a semaphore that is fair between tenants and users. Its unit is a slot, not a byte.
func newListingSlots(opts *Options) *budget.Pool {
	return budget.NewPool(budget.New(maxListings),
		budget.PoolOptions{TenantPercent: 75, Stall: stall.Policy{Window: opts.stallWindow}})
}

// withListingSlot waits for a slot and calls list, unless the request is canceled first. list must not wait for other
// nodes. It must not call reserve either, because requests that hold memory may be waiting for its slot.
func (c *call) withListingSlot(list func()) error {
	slots, slot := c.srv.listingSlots, &budget.Reservation{Owner: c.caller().Owner()}
	if err := slots.Acquire(c.context(), slot, 1); err != nil {
		return err
	}
	defer slots.Release(slot)
	list()
	return nil
}

// admitResponse charges size more bytes for r, which may overdraw the caller's account. A large response closes its
// connection instead if unread responses already exceed the limit of that account, or of all accounts, by too much.
func (c *conn) admitResponse(a *api, r *response, size int64) bool {
	if size > c.srv.requestMemoryLimit() {
		c.rejectTooLarge(a)
		return false
	}
	all := c.srv.responseMemory
	r.memory = cmp.Or(r.memory, c.memory.Load().responses)
	if size > maxPooledResponseBytes {
		overdrawn := r.memory.Available() < -all.Guarantee()/2 || all.Available() < -all.Guarantee()
		if overdrawn && !r.memory.Admit(size) {
			c.abort(errResponseMemoryFull) // the caller may be completing the requests of other connections too
			return false
		}
	}
	r.memory.Charge(size)
	r.charge += size
	return true
}

// completeEncoded is complete for a Produce or Fetch response. It charges the encoded fields unless they are small.
func (c *conn) completeEncoded(a *api, s *slot, r *response) {
	if len(r.head) > readBufferBytes && !c.admitResponse(a, r, int64(cap(r.head))) {
		r.release()
		r = nil
	}
	c.complete(s, r)
}

// maxEncodedBytes returns an upper bound on the encoded size of a kmsg value, in any version.
func maxEncodedBytes(v reflect.Value) int64 {
	const lengthBytes = 5 // the longest varint
	var n int64
	switch v.Kind() {
	case reflect.String:
		return lengthBytes + int64(v.Len())
	case reflect.Pointer:
		if v.IsNil() {
			return 2
		}
		return maxEncodedBytes(v.Elem())
	case reflect.Struct:
		for i := range v.NumField() {
			n += maxEncodedBytes(v.Field(i))
		}
		return n + 1
	case reflect.Slice:
		if elem := v.Type().Elem(); elem.Kind() <= reflect.Array { // numbers and IDs
			return lengthBytes + int64(v.Len())*int64(elem.Size())
		}
		for i := range v.Len() {
			n += maxEncodedBytes(v.Index(i))
		}
		return lengthBytes + n
	case reflect.Map: // unknown tags, which no response has
		return 0
	default:
		return int64(v.Type().Size())
	}
}
