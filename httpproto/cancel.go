package httpproto

import (
	"context"
	"errors"
	"net/http"

	"github.com/felixlog/felix/broker"
	"github.com/felixlog/felix/groups/queue"
	"github.com/felixlog/felix/internal/errcode"
	"github.com/felixlog/felix/internal/ids"
)

// cancelRequest has the form of the response to a write.
type cancelRequest struct {
	Partition *int64 `json:"partition"`
	Offset    *int64 `json:"offset"`
}

func (r *cancelRequest) validate() error {
	// A default for either field would cancel another job.
	if r.Partition == nil || r.Offset == nil || *r.Partition < 0 || *r.Offset < 0 {
		return invalidf(`the body must have the form {"partition":0,"offset":0}, with the position of the job`)
	}
	return nil
}

type cancelBody struct {
	Outcome queue.Outcome `json:"outcome"`
}

func cancelJob(c *call) (response, error) {
	var req cancelRequest
	if err := c.decode(&req); err != nil {
		return response{}, err
	}
	if err := req.validate(); err != nil {
		return response{}, err
	}
	op := operation{Kind: opCancel, Offset: ids.Offset(*req.Offset)}
	t, err := c.openQueue(&op)
	if err == nil {
		err = c.reauthorize(&op) // reading the body may have taken long
	}
	if err != nil {
		return response{}, err
	}
	partition, err := checkPartition(t, *req.Partition)
	if err != nil {
		return response{}, err
	}
	var body cancelBody
	err = c.runForObject(partition, op, &body)
	return jsonResponse(http.StatusOK, body), err
}

func (s *Server) cancel(ctx context.Context, req *request, shard *broker.Shard) (result, error) {
	q, _, err := s.openQueue(req, shard.Topic(), shard.ID().Partition)
	if err != nil {
		return result{}, err
	}
	outcome, err := q.Cancel(ctx, req.Operation.Offset)
	if errors.Is(err, queue.ErrUnknownQueue) {
		err = errcode.New(errcode.GroupIDNotFound, errcode.ClientMessage(err))
	}
	return objectResult(cancelBody{outcome}), err
}
