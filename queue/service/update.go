package service

import (
	"context"
	"encoding/base64"
	"encoding/binary"
	"errors"
	"hash/crc32"
	"sync"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/felixlog/felix/auth"
	"github.com/felixlog/felix/broker/route"
	"github.com/felixlog/felix/internal/errcode"
	"github.com/felixlog/felix/internal/ids"
	"github.com/felixlog/felix/internal/rpc"
	"github.com/felixlog/felix/queue"
	"github.com/felixlog/felix/queue/queuetypes"
)

// MaxReceipts limits the jobs of one Session.Update.
const MaxReceipts = 1000

var (
	updateMethod = newMethod("Jobs.Update", rpc.Forwarding, auth.ConsumeQueue, leading.update)

	errNotReceipt = errcode.New(errcode.InvalidRequest, "this is not a receipt")
	errOtherQueue = errcode.New(errcode.StaleClaim, "the receipt is for another queue, or for a topic that was deleted")
)

// IsForeignReceipt reports whether an outcome of Session.Update means that the queue has never issued the receipt.
func IsForeignReceipt(err error) bool {
	return errors.Is(err, errNotReceipt) || errors.Is(err, errOtherQueue)
}

// receipt identifies one delivery of a job. It is neither secret nor signed, because it grants no permission.
type receipt struct {
	Topic     ids.TopicID // a topic of the same name has other jobs
	Queue     uint32      // a checksum of the name
	Partition int32
	Offset    ids.Offset
	Attempt   uint32
	Nonce     uint32
}

func queueChecksum(name string) uint32 { return crc32.ChecksumIEEE([]byte(name)) }

// String returns the text that a worker gets.
func (r receipt) String() string {
	data, _ := binary.Append(nil, binary.BigEndian, r) // cannot fail for this type
	return base64.RawURLEncoding.EncodeToString(data)
}

func parseReceipt(text string) (r receipt, _ error) {
	data, err := base64.RawURLEncoding.DecodeString(text)
	if err == nil && len(data) == binary.Size(r) {
		_, _ = binary.Decode(data, binary.BigEndian, &r) // the size is right
	}
	// To a queue, the attempt 0 would mean any delivery, including one to another worker.
	if r.Attempt == 0 || r.Partition < 0 || r.Offset < 0 {
		return receipt{}, errNotReceipt
	}
	return r, nil
}

// UpdateCall acknowledges, releases, rejects or renews jobs.
type UpdateCall struct {
	AckType int8
	// Duration is the delay of AckRelease, where 0 selects the backoff, or the timeout of AckRenew, where 0 selects that
	// of the claim.
	Duration   time.Duration
	Error      string     // see queue.Update
	Deliveries []Delivery // Session.Update sets them
}

// Updated is the result of an UpdateCall.
type Updated struct {
	Outcomes []Result // one for each delivery
	// Granted is the shortest time for which a claim was renewed, or the delay that a release has asked for and got.
	Granted time.Duration
}

// Update applies c to the job of each receipt separately, so that a stale one fails by itself.
func (x *Session) Update(c UpdateCall, receipts []string) (Updated, error) {
	if err := x.authorize(auth.ConsumeQueue); err != nil {
		return Updated{}, err
	}
	all := Updated{Outcomes: make([]Result, len(receipts))}
	indexes, deliveries := map[int32][]int{}, map[int32][]Delivery{}
	for i, text := range receipts {
		switch r, err := parseReceipt(text); {
		case err != nil:
			all.Outcomes[i].Err = err
		case r.Topic != x.topic.ID || r.Queue != queueChecksum(x.name):
			all.Outcomes[i].Err = errOtherQueue
		case int(r.Partition) >= len(x.topic.Partitions) && !x.hasPartition(r.Partition):
			all.Outcomes[i].Err = errNotReceipt
		default:
			indexes[r.Partition] = append(indexes[r.Partition], i)
			deliveries[r.Partition] = append(deliveries[r.Partition],
				Delivery{Offset: r.Offset, Attempt: r.Attempt, Nonce: r.Nonce})
		}
	}
	var mu sync.Mutex
	var calls errgroup.Group
	calls.SetLimit(maxLeaderCalls)
	for partition, list := range indexes {
		c := c
		c.Deliveries = deliveries[partition]
		calls.Go(func() error {
			res, err := updateMethod.on(x, partition, 0, c)
			if err == nil && len(res.Outcomes) != len(list) {
				err = route.ErrNoResponse
			}
			for k, i := range list {
				if all.Outcomes[i].Err = err; err == nil {
					all.Outcomes[i].Err = route.WithoutRedirect(res.Outcomes[k].Err)
				}
			}
			mu.Lock()
			defer mu.Unlock()
			all.Granted = shorter(all.Granted, res.Granted)
			return nil
		})
	}
	return all, calls.Wait()
}

// hasPartition reports whether the topic may just have got a partition, from which another node has issued a receipt.
func (x *Session) hasPartition(p int32) bool {
	m, err := x.s.opts.Router.FreshImage()
	t := m.TopicByID(x.topic.ID)
	return err != nil || t == nil || int(p) < len(t.Partitions)
}

func (l leading) update(ctx context.Context, c UpdateCall) (res Updated, _ error) {
	if c.AckType < AckAccept || c.AckType > AckRenew || c.Duration < 0 || len(c.Deliveries) > MaxReceipts {
		return res, route.ErrMalformed
	}
	q, err := l.open(ctx)
	if err != nil {
		return res, err
	}
	q.Defaults.Backoff = queuetypes.WorkerBackoff
	updates := make([]Update, len(c.Deliveries))
	for i, d := range c.Deliveries {
		updates[i] = Update{Delivery: d, Duration: c.Duration, Error: c.Error}
		if c.AckType == AckRenew && c.Duration == 0 {
			updates[i].Duration = queue.OwnTimeout
		}
	}
	errs, err := q.UpdateEach(ctx, c.AckType, 0, updates...)
	if err != nil {
		return res, err
	}
	if c.AckType == AckRelease {
		res.Granted = min(c.Duration, l.s.MaxVisibility())
	}
	res.Outcomes = make([]Result, len(errs))
	for i, err := range errs {
		res.Outcomes[i].Err = err
		if c.AckType == AckRenew && err == nil {
			res.Granted = shorter(res.Granted, updates[i].Duration)
		}
	}
	return res, nil
}
