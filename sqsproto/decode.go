package sqsproto

import (
	"bytes"
	"encoding/json/jsontext"
	"encoding/json/v2"
	"errors"
	"fmt"
	"strings"

	"github.com/felixlog/felix/internal/ids"
	"github.com/felixlog/felix/metadata"
)

const (
	// account is the AWS account in every URL and ARN.
	account       = "000000000000"
	defaultRegion = "us-east-1"

	// maxValues limits the JSON values of a request, whose decoded form is many times larger than one as short as {}.
	// The largest valid batch has less than a quarter as many.
	maxValues = 8192
	// maxBatchEntries also limits the messages of one receive.
	maxBatchEntries = 10
	maxEntryIDBytes = 80
)

// responseJSON lets an error quote a name that is not UTF-8.
var responseJSON = jsontext.AllowInvalidUTF8(true)

// decoded returns a handler that decodes the request for run. Unknown fields are ignored.
func decoded[Request any](run func(*call, *Request) (any, error)) func(*call) (any, error) {
	return func(c *call) (any, error) {
		var req Request
		if err := decode(c.body, &req); err != nil {
			return nil, err
		}
		return run(c, &req)
	}
}

func decode(body []byte, v any) error {
	if len(body) == 0 { // an SDK may omit the object of a request without parameters
		return nil
	}
	if len(body) > maxValues && countValues(body) > maxValues {
		return newError(tooManyEntriesInBatchRequest, "the request has too many entries or attributes")
	}
	err := json.Unmarshal(body, v)
	if e, ok := errors.AsType[*json.SemanticError](err); ok {
		return invalidf("the value at %.128q has the wrong type or form", e.JSONPointer)
	}
	if err != nil {
		return invalidf("the body is not JSON in UTF-8: %.256v", strings.TrimPrefix(err.Error(), "jsontext: "))
	}
	return nil
}

// countValues returns the number of values and names in body, or a number above maxValues. It stops at an error.
func countValues(body []byte) (n int) {
	d := jsontext.NewDecoder(bytes.NewBuffer(body))
	for ; n <= maxValues; n++ {
		if _, err := d.ReadToken(); err != nil {
			break
		}
	}
	return n
}

// checkRange accepts a nil value.
func checkRange(name string, value *int, lowest, highest int) error {
	if value != nil && (*value < lowest || *value > highest) {
		return invalidf("Value %d for parameter %s is invalid. Reason: must be from %d to %d.",
			*value, name, lowest, highest)
	}
	return nil
}

// checkName returns an error unless name is that of a topic, and the only one of that topic.
func checkName(name string) error {
	if metadata.ValidateTopicName(name) != nil || ids.TopicName(ids.ParseStreamName(name)) != name {
		return invalidf("a queue's name must have 1 to %d letters, digits, dots, hyphens or underscores, and must not "+
			"start with %q", ids.MaxTopicLength, ids.DefaultNamespace+".")
	}
	return nil
}

// queueRequest is the part that most requests have.
type queueRequest struct {
	QueueURL string `json:"QueueUrl"`
}

// name returns the name of the queue. The rest of its URL depends on how the client has reached the node.
func (r *queueRequest) name() (string, error) {
	if r.QueueURL == "" {
		return "", missing("QueueUrl")
	}
	url := strings.TrimSuffix(r.QueueURL, "/")
	name := url[strings.LastIndexByte(url, '/')+1:]
	if checkName(name) != nil {
		return "", metadata.ErrNoSQSQueue
	}
	return name, nil
}

// queueURL uses the request's host, because no configured one is right both inside and outside a container.
func (c *call) queueURL(name string) string {
	scheme := "http"
	if first, _, _ := strings.Cut(c.r.Header.Get("X-Forwarded-Proto"), ","); c.r.TLS != nil || first == "https" {
		scheme = "https"
	}
	return fmt.Sprintf("%s://%s/%s/%s", scheme, c.r.Host, account, name)
}

func (c *call) queueARN(name string) string {
	region := defaultRegion
	if c.signature != nil && c.signature.Region != "" {
		region = c.signature.Region
	}
	return fmt.Sprintf("arn:aws:sqs:%s:%s:%s", region, account, name)
}

// entry is the part that all entries of a batch have.
type entry struct {
	ID string `json:"Id"`
}

func (e entry) id() string { return e.ID }

// checkEntries validates a batch as a whole.
func checkEntries[E interface{ id() string }](entries []E) error {
	switch {
	case len(entries) == 0:
		return newError(emptyBatchRequest, "There should be at least one entry in the request.")
	case len(entries) > maxBatchEntries:
		return newError(tooManyEntriesInBatchRequest, "Maximum number of entries per request are %d. You have sent %d.",
			maxBatchEntries, len(entries))
	}
	seen := map[string]bool{}
	for _, e := range entries {
		id := e.id()
		switch {
		case id == "" || len(id) > maxEntryIDBytes || !hasOnly(id, "-_"):
			return newError(invalidBatchEntryID, "the ID of an entry must have 1 to %d letters, digits, hyphens or "+
				"underscores", maxEntryIDBytes)
		case seen[id]:
			return newError(batchEntryIDsNotDistinct, "Id %s repeated.", id)
		}
		seen[id] = true
	}
	return nil
}

// hasOnly reports whether each character of text is an ASCII letter, a digit or one of others.
func hasOnly(text, others string) bool {
	return !strings.ContainsFunc(text, func(r rune) bool {
		isAlphanumeric := 'a' <= r && r <= 'z' || 'A' <= r && r <= 'Z' || '0' <= r && r <= '9'
		return !isAlphanumeric && !strings.ContainsRune(others, r)
	})
}

// batchResult is the response to a batch.
type batchResult[Success any] struct {
	Successful []Success
	Failed     []failedEntry
}

type failedEntry struct {
	entry
	SenderFault   bool
	Code, Message string
}

// resultOf returns the response for the errors of a batch's entries. If all may succeed later, the request fails as a
// whole, because an SDK repeats only that.
func resultOf[E interface{ id() string }, Success any](
	c *call, entries []E, errs []error, success func(i int) Success,
) (any, error) {
	res := batchResult[Success]{Successful: make([]Success, 0, len(errs))}
	allTransient := true
	for i, err := range errs {
		if err == nil {
			res.Successful, allTransient = append(res.Successful, success(i)), false
			continue
		}
		e := c.errorOf(err)
		allTransient = allTransient && e.isTransient()
		res.Failed = append(res.Failed, failedEntry{entry{entries[i].id()}, e.isSendersFault(), e.code(), e.message})
	}
	if allTransient {
		return nil, errs[0]
	}
	return res, nil
}
