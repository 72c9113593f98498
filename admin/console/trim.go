package console

import (
	"fmt"
	"maps"
	"net/http"
	"slices"
	"strconv"
	"strings"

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

// trimCommand names the offsets of the preview, because "end" moves.
func trimCommand(r *request) (c command) {
	var req apitypes.TrimRequest
	if r.previewed(&req) != nil || len(req.Offsets) == 0 {
		return topicCommand(r, "trim").flag("before", "OFFSET").flag("partition", r.value("shard")).on("yes", true)
	}
	byOffset := map[int64][]string{}
	for _, p := range slices.Sorted(maps.Keys(req.Offsets)) {
		byOffset[req.Offsets[p]] = append(byOffset[req.Offsets[p]], fmt.Sprint(p))
	}
	for _, offset := range slices.Sorted(maps.Keys(byOffset)) {
		c = topicCommand(r, "trim").flag("before", fmt.Sprint(offset)).
			flag("partition", strings.Join(byOffset[offset], ",")).on("yes", true).after(c)
	}
	return c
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
