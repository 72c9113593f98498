package console

import (
	"cmp"
	"fmt"
	"net/http"
	"strconv"

	"github.com/felixlog/felix/admin/api/apitypes"
)

// trimToEnd selects all records of a shard.
const trimToEnd = "end"

// trimPlan is the body of the trim tab.
type trimPlan struct {
	Preview preview
	Trim    apitypes.Trim
}

func loadTrim(r *request) (any, error) {
	page, err := loadTopic(r, "trim")
	if err != nil {
		return nil, err
	}
	var plan trimPlan
	if req, err := parseTrim(r, page); err != nil {
		plan.Preview.Error = messageOf(err)
	} else if req.Position != nil {
		plan.Preview = r.dryRun(r.streamAction("trim"), req, &plan.Trim, &plan.Trim.Effect, &plan.Trim.Request)
	}
	page.Body = plan
	return page, nil
}

// parseTrim returns a request without a position if the user has entered none.
func parseTrim(r *request, page *streamPage) (req apitypes.TrimRequest, _ error) {
	before := r.value("before")
	switch offset, err := strconv.ParseInt(before, 10, 64); {
	case before == "":
	case before == trimToEnd:
		req.Position = &apitypes.Position{Kind: apitypes.PositionLatest}
	case err != nil || offset < 0:
		return req, invalid("Enter an offset, or %s to delete all records.", trimToEnd)
	default:
		req.Position = &apitypes.Position{Kind: apitypes.PositionOffset, Value: offset}
	}
	if r.value("shard") == "" {
		return req, nil
	}
	shard, err := parseShard(r.value("shard"), page.Shards)
	req.Partitions = []int32{shard}
	return req, err
}

func trimCommand(r *request) command {
	return topicCommand(r, "trim").flag("before", cmp.Or(r.value("before"), "OFFSET")).
		flag("partition", r.value("shard")).on("yes", true)
}

func trim(r *request) (outcome, error) {
	var req apitypes.TrimRequest
	if err := r.previewed(&req); err != nil {
		return outcome{}, err
	}
	var out apitypes.Trim
	err := r.rest(http.MethodPost, r.streamAction("trim"), req, &out)
	next := link("streams", r.namespace(), r.path("stream"), "shards")
	return outcome{message: fmt.Sprintf("Deleted %s from %s.", out.Records, streamName(r)), next: next}, err
}
