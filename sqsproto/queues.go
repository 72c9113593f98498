package sqsproto

import (
	"encoding/base64"
	"maps"
	"slices"
	"strconv"

	"github.com/felixlog/felix/auth"
	"github.com/felixlog/felix/metadata"
	"github.com/felixlog/felix/queue/service"
)

const maxListedQueues = 1000

type queueURLResponse = queueRequest

type createQueueRequest struct {
	QueueName  string
	Attributes map[string]string
}

func createQueue(c *call, req *createQueueRequest) (any, error) {
	if err := checkName(req.QueueName); err != nil {
		return nil, err
	}
	if metadata.IsFIFO(req.QueueName) && req.Attributes[fifoQueue] == "" {
		return nil, errFIFOName
	}
	cmd, given, err := parseAttributes(req.QueueName, req.Attributes)
	if err != nil {
		return nil, err
	}
	existing, err := c.queues().Create(req.QueueName, cmd)
	if err != nil {
		return nil, err
	}
	if existing != nil {
		have := c.settingsOf(existing, func(name string) string { return name })
		for _, name := range slices.Sorted(maps.Keys(given)) {
			if given[name] != have[name] {
				return nil, newError(queueNameExists,
					"A queue already exists with the same name and a different value for attribute %s", name)
			}
		}
	}
	return queueURLResponse{c.queueURL(req.QueueName)}, nil
}

func getQueueURL(c *call, req *struct{ QueueName string }) (any, error) {
	switch {
	case req.QueueName == "":
		return nil, missing("QueueName")
	case checkName(req.QueueName) != nil:
		return nil, metadata.ErrNoSQSQueue
	}
	_, err := c.queues().Find(auth.FindQueue, req.QueueName)
	return queueURLResponse{c.queueURL(req.QueueName)}, err
}

type listQueuesRequest struct {
	QueueNamePrefix, NextToken string
	MaxResults                 *int
}

func listQueues(c *call, req *listQueuesRequest) (any, error) {
	if err := checkRange("MaxResults", req.MaxResults, 1, maxListedQueues); err != nil {
		return nil, err
	}
	first, err := base64.RawURLEncoding.DecodeString(req.NextToken)
	if err != nil {
		return nil, invalidf("NextToken is not that of an earlier response")
	}
	names, err := c.queues().List(req.QueueNamePrefix)
	start, _ := slices.BinarySearch(names, string(first))
	var res struct {
		QueueURLs []string `json:"QueueUrls,omitempty"`
		NextToken string   `json:",omitempty"`
	}
	// Unlike SQS, this lists every queue for a client that does not ask for pages.
	if names = names[start:]; req.MaxResults != nil && len(names) > *req.MaxResults {
		names, res.NextToken = names[:*req.MaxResults], base64.RawURLEncoding.EncodeToString([]byte(names[*req.MaxResults]))
	}
	if err == nil {
		err = c.Reserve(len(names) * len(c.queueURL("")))
	}
	if err != nil {
		return nil, err
	}
	for _, name := range names {
		res.QueueURLs = append(res.QueueURLs, c.queueURL(name))
	}
	return res, nil
}

type getAttributesRequest struct {
	queueRequest
	AttributeNames []string
}

func getQueueAttributes(c *call, req *getAttributesRequest) (any, error) {
	name, err := req.name()
	if err != nil {
		return nil, err
	}
	if i := slices.IndexFunc(req.AttributeNames, isUnknownAttribute); i >= 0 {
		return nil, unknownAttribute(req.AttributeNames[i])
	}
	wanted := func(name string) bool {
		return slices.Contains(req.AttributeNames, name) || slices.Contains(req.AttributeNames, all)
	}
	queues := c.queues()
	q, err := queues.Find(auth.FindQueue, name)
	if err != nil {
		return nil, err
	}
	// A framework needs these two to use the queue, and its name reveals both.
	attributes := map[string]string{queueARN: c.queueARN(name)}
	if queues.Allows(auth.ReadQueueAttributes, q) {
		maps.Copy(attributes, c.settingsOf(q, c.queueARN))
	}
	if q.FIFO() {
		attributes[fifoQueue] = "true"
	} else {
		delete(attributes, fifoQueue)
	}
	if slices.ContainsFunc(countAttributes, wanted) && queues.Allows(auth.SizeQueue, q) {
		err = queues.Use(auth.SizeQueue, name, func(_ *metadata.SQSQueue, x *service.Session) error {
			n, err := x.Size()
			attributes[countAttributes[0]] = strconv.FormatInt(n.Claimable()+int64(n.Blocked), 10)
			attributes[countAttributes[1]], attributes[countAttributes[2]] = strconv.Itoa(n.InFlight), strconv.Itoa(n.Waiting)
			return err
		})
	}
	maps.DeleteFunc(attributes, func(name, value string) bool { return !wanted(name) || value == "" })
	return struct {
		Attributes map[string]string `json:",omitempty"`
	}{attributes}, err
}

type setAttributesRequest struct {
	queueRequest
	Attributes map[string]string
}

func setQueueAttributes(c *call, req *setAttributesRequest) (any, error) {
	name, err := req.name()
	if err != nil {
		return nil, err
	}
	cmd, _, err := parseAttributes(name, req.Attributes)
	if err != nil {
		return nil, err
	}
	return empty{}, c.queues().Configure(name, cmd)
}

func purgeQueue(c *call, req *queueRequest) (any, error) {
	name, err := req.name()
	if err != nil {
		return nil, err
	}
	return empty{}, c.queues().Purge(name)
}

func deleteQueue(c *call, req *queueRequest) (any, error) {
	name, err := req.name()
	if err != nil {
		return nil, err
	}
	return empty{}, c.queues().Delete(name)
}
