package sqsproto

import (
	"cmp"
	"time"

	"github.com/felixlog/felix/auth"
	"github.com/felixlog/felix/internal/errcode"
	"github.com/felixlog/felix/metadata"
	"github.com/felixlog/felix/queue/service"
)

// receiptEntry names a message that was received.
type receiptEntry struct {
	entry             // only in a batch
	ReceiptHandle     string
	VisibilityTimeout *int // only for a change of the visibility
}

type receiptRequest struct {
	queueRequest
	receiptEntry
}

type receiptBatchRequest struct {
	queueRequest
	Entries []receiptEntry
}

func deleteMessage(c *call, req *receiptRequest) (any, error) {
	return c.updateOne(service.AckAccept, req)
}

func deleteMessageBatch(c *call, req *receiptBatchRequest) (any, error) {
	return c.updateBatch(service.AckAccept, req)
}

// changeVisibility renews the claim, also with a timeout of 0. A release would apply the queue's backoff, and could not
// be followed by a deletion or another change.
func changeVisibility(c *call, req *receiptRequest) (any, error) {
	return c.updateOne(service.AckRenew, req)
}

func changeVisibilityBatch(c *call, req *receiptBatchRequest) (any, error) {
	return c.updateBatch(service.AckRenew, req)
}

func (c *call) updateOne(ackType int8, req *receiptRequest) (any, error) {
	name, err := req.name()
	if err != nil {
		return nil, err
	}
	errs, err := c.update(name, ackType, []receiptEntry{req.receiptEntry})
	return empty{}, cmp.Or(err, errs[0])
}

func (c *call) updateBatch(ackType int8, req *receiptBatchRequest) (any, error) {
	name, err := req.name()
	if err := cmp.Or(err, checkEntries(req.Entries)); err != nil {
		return nil, err
	}
	errs, err := c.update(name, ackType, req.Entries)
	if err != nil {
		return nil, err
	}
	return resultOf(c, req.Entries, errs, func(i int) entry { return req.Entries[i].entry })
}

// duration returns the UpdateCall.Duration for e.
func (e *receiptEntry) duration(ackType int8) (time.Duration, error) {
	switch {
	case e.ReceiptHandle == "":
		return 0, missing("ReceiptHandle")
	case ackType != service.AckRenew:
		return 0, nil
	case e.VisibilityTimeout == nil:
		return 0, missing(visibilityTimeout)
	}
	return visibilityOf(*e.VisibilityTimeout), checkRange(visibilityTimeout, e.VisibilityTimeout, 0, maxVisibilitySeconds)
}

// update returns the outcome of each entry.
func (c *call) update(queue string, ackType int8, entries []receiptEntry) ([]error, error) {
	errs, byDuration := make([]error, len(entries)), map[time.Duration][]int{}
	for i := range entries {
		d, err := entries[i].duration(ackType)
		if errs[i] = err; err == nil {
			byDuration[d] = append(byDuration[d], i)
		}
	}
	return errs, c.queues().Use(auth.ConsumeQueue, queue, func(_ *metadata.SQSQueue, x *service.Session) error {
		for d, indexes := range byDuration {
			receipts := make([]string, len(indexes))
			for k, i := range indexes {
				receipts[k] = entries[i].ReceiptHandle
			}
			res, err := x.Update(service.UpdateCall{AckType: ackType, Duration: d}, receipts)
			if err != nil {
				return err
			}
			for k, i := range indexes {
				if err := res.Outcomes[k].Err; service.MayBeDeleted(err) {
					return err
				}
				errs[i] = c.outcomeOf(ackType, res.Outcomes[k].Err)
			}
		}
		return nil
	})
}

func (c *call) outcomeOf(ackType int8, err error) error {
	switch {
	case service.IsForeignReceipt(err):
		return newError(receiptHandleIsInvalid, "the ReceiptHandle is not that of a message from this queue")
	case errcode.Of(err) != errcode.StaleClaim:
		return err
	case ackType == service.AckRenew:
		return newError(messageNotInflight,
			"the message is not in flight: its visibility timeout has passed, or it was deleted")
	}
	c.s.staleDeletes.Inc() // SQS accepts the handle of an earlier receive too
	return nil
}
