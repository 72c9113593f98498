package httpproto

import (
	"cmp"
	"encoding/json/jsontext"
	"encoding/json/v2"
	"fmt"
	"net/http"
	"time"
	"unicode/utf8"

	"github.com/felixlog/felix/auth"
	"github.com/felixlog/felix/internal/ids"
	"github.com/felixlog/felix/metadata"
	"github.com/felixlog/felix/queue/service"
)

const (
	maxWorkerBytes = 128
	// maxFinishBytes limits a body with receipts. It has room for an error that quotes a whole record.
	maxFinishBytes = maxBatchBytes
)

// openedQueue is the queue in the path of a request.
type openedQueue struct {
	*service.Session
	topic *metadata.Topic
	grant service.Grant
}

// openQueue authorizes a on the queue in the path. The response will have its records in the given form.
func (c *call) openQueue(a auth.QueueAction, form encoding) (q openedQueue, err error) {
	name := c.r.PathValue("queue")
	if len(name) > service.MaxGroupNameBytes {
		return q, invalidf("the name of a queue can have at most %d bytes", service.MaxGroupNameBytes)
	}
	if !utf8.ValidString(name) { // the other protocols could not name it
		return q, invalidf("the name of a queue must be UTF-8")
	}
	var op operation
	op.Namespace, op.Name = ids.ParseStreamName(c.r.PathValue("topic"))
	if q.grant, err = c.s.opts.Queues.Check(c.client, protocol, a, op.Namespace, op.Name, name); err != nil {
		return q, err
	}
	if q.topic, err = c.findTopic(&op); err != nil {
		return q, err
	}
	q.Session = c.s.opts.Queues.Session(c.ctx, c, protocol, q.topic, name)
	return q, c.prepareEncoding(form, &op)
}

type queueDepth struct {
	Ready   int64 `json:"ready"`
	Waiting int   `json:"waiting"`
	Blocked int   `json:"blocked"`
	Claimed int   `json:"claimed"`
	Dead    int   `json:"dead"`
	// Exists is false or absent.
	Exists *bool `json:"exists,omitempty"`
}

func depthOf(n service.Counts) queueDepth {
	d := queueDepth{
		Ready: n.Claimable(), Waiting: n.Waiting, Blocked: n.Blocked, Claimed: n.InFlight,
		Dead: n.DeadLetters,
	}
	if !n.Exists {
		d.Exists = new(false)
	}
	return d
}

func describeQueue(c *call) (response, error) {
	q, err := c.openQueue(auth.WatchQueue, "")
	if err := cmp.Or(err, c.chargeQuota(metadata.ConsumerByteRate, 0)); err != nil {
		return response{}, err
	}
	counts, err := q.Count()
	return jsonResponse(http.StatusOK, depthOf(counts)), err
}

type claimRequest struct {
	Count        *int64   `json:"count"`
	WaitMs       *int64   `json:"wait_ms"`
	VisibilityMs *int64   `json:"visibility_ms"`
	Worker       string   `json:"worker"`
	Encoding     encoding `json:"encoding"`
}

func (r *claimRequest) validate() error {
	if len(r.Worker) > maxWorkerBytes {
		return invalidf("worker can have at most %d bytes", maxWorkerBytes)
	}
	return cmp.Or(checkRange("count", r.Count, 1, service.MaxClaimedJobs),
		checkRange("wait_ms", r.WaitMs, 0, maxWait.Milliseconds()),
		checkRange("visibility_ms", r.VisibilityMs, 1, maxDuration.Milliseconds()), r.Encoding.validate())
}

func claimJobs(c *call) (response, error) {
	var req claimRequest
	if err := c.decode(&req); err != nil {
		return response{}, err
	}
	if err := req.validate(); err != nil {
		return response{}, err
	}
	q, err := c.openQueue(auth.ConsumeQueue, req.Encoding)
	if err := cmp.Or(err, c.chargeQuota(metadata.ConsumerByteRate, 0)); err != nil {
		return response{}, err
	}
	claimed, err := q.Claim(service.ClaimCall{
		Limit: int(*cmp.Or(req.Count, new(int64(1)))), Visibility: millis(req.VisibilityMs),
		Worker: cmp.Or(req.Worker, c.client.Address.String()),
	}, c.s.waits, millis(req.WaitMs))
	if err != nil {
		return response{}, err
	}
	return c.claimResponse(req.Encoding, claimed.Jobs, claimed.Visibility), nil
}

// appendClaimed is the jobFormat of a claim.
func appendClaimed(dst []byte, j *service.Job) []byte {
	return fmt.Appendf(dst, `"receipt":"%s","attempt":%d,`, j.Receipt, j.Attempts)
}

type finishRequest struct {
	Receipts     []string       `json:"receipts"`
	DelayMs      *int64         `json:"delay_ms"`
	VisibilityMs *int64         `json:"visibility_ms"`
	Error        jsontext.Value `json:"error"`
}

// finishJSON accepts an error text that a worker has cut within a character, because that must not fail its nack.
var finishJSON = json.JoinOptions(strictJSON, jsontext.AllowInvalidUTF8(true))

// errorText returns the stored part of the field error. Any other value than a string stands for its JSON text.
func (r *finishRequest) errorText() string {
	text := []byte(r.Error)
	switch r.Error.Kind() {
	case 'n':
		text = nil
	case '"':
		text, _ = jsontext.AppendUnquote(nil, text) // invalid UTF-8 is replaced despite the error
	default:
	}
	return service.CutFailure(string(text))
}

func (r *finishRequest) validate(kind int8) error {
	switch {
	case len(r.Receipts) == 0 || len(r.Receipts) > service.MaxReceipts:
		return invalidf(`the body must have the form {"receipts":["..."]}, with 1 to %d receipts`, service.MaxReceipts)
	case r.DelayMs != nil && kind != service.AckRelease, r.VisibilityMs != nil && kind != service.AckRenew:
		return invalidf("only nack takes delay_ms, and only extend takes visibility_ms")
	case r.errorText() != "" && kind != service.AckRelease && kind != service.AckReject:
		return invalidf("only nack and reject take error")
	}
	return cmp.Or(checkRange("delay_ms", r.DelayMs, 0, maxDuration.Milliseconds()),
		checkRange("visibility_ms", r.VisibilityMs, 1, maxDuration.Milliseconds()))
}

// finishJobs returns the handler that acknowledges, releases, extends or rejects jobs.
func finishJobs(kind int8) func(*call) (response, error) {
	return func(c *call) (response, error) {
		var req finishRequest
		body, err := c.body(maxFinishBytes)
		if err == nil && len(body) > 0 {
			err = decodeJSON(body, &req, finishJSON)
		}
		if err := cmp.Or(err, req.validate(kind)); err != nil {
			return response{}, err
		}
		update := service.UpdateCall{
			AckType: kind, Duration: millis(cmp.Or(req.DelayMs, req.VisibilityMs)), Error: req.errorText(),
		}
		if req.DelayMs != nil {
			update.Duration = max(update.Duration, time.Millisecond) // 0 would select the queue's backoff
		}
		q, err := c.openQueue(auth.ConsumeQueue, "")
		if err != nil {
			return response{}, err
		}
		res, err := q.Update(update, req.Receipts)
		if err != nil {
			return response{}, err
		}
		return c.finishResponse(kind, req.Receipts, res), nil
	}
}

func (c *call) finishResponse(kind int8, receipts []string, res service.Updated) response {
	type failure struct {
		Receipt string `json:"receipt"`
		errorBody
	}
	var body struct {
		*errorBody
		Failed       []failure `json:"failed"`
		VisibilityMs int64     `json:"visibility_ms,omitempty"`
		DelayMs      int64     `json:"delay_ms,omitempty"`
	}
	body.Failed = []failure{}
	if kind == service.AckRelease {
		body.DelayMs = res.Granted.Milliseconds()
	} else {
		body.VisibilityMs = res.Granted.Milliseconds()
	}
	for i, o := range res.Outcomes {
		if o.Err != nil {
			e := c.errorOf(o.Err)
			body.Failed = append(body.Failed, failure{receipts[i], errorBody{Code: e.Code, Message: e.message}})
		}
	}
	// A worker with one job should not have to read the body to learn that it has lost its claim.
	if len(body.Failed) < len(receipts) {
		return jsonResponse(http.StatusOK, body)
	}
	body.errorBody = &body.Failed[0].errorBody
	return jsonResponse(c.errorOf(res.Outcomes[0].Err).Status, body)
}
