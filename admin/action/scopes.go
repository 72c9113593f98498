package action

import (
	"crypto/sha256"
	"encoding/hex"
	"fmt"
	"slices"

	"github.com/felixlog/felix/admin/api/apitypes"
	"github.com/felixlog/felix/auth"
	"github.com/felixlog/felix/internal/units"
	"github.com/felixlog/felix/metadata"
	"github.com/felixlog/felix/queue/queuetypes"
)

// Scope is a cache, a namespace or a tenant.
type Scope struct {
	Name    string // such as "namespace shop"
	Delete  metadata.Command
	Topics  []*metadata.Topic
	Caches  []*metadata.Cache
	IsCache bool
}

// digest identifies the topics and caches of s.
func (s *Scope) digest() string {
	h := sha256.New()
	for _, t := range s.Topics {
		h.Write(t.ID[:])
	}
	for _, c := range s.Caches {
		h.Write(c.ID[:])
	}
	return hex.EncodeToString(h.Sum(nil)[:16])
}

// DeleteScope deletes s with all its topics and caches.
func (x *Planner) DeleteScope(s *Scope, req *apitypes.ScopeDeletionRequest) (out apitypes.ScopeDeletion, _ error) {
	if _, err := x.simulate(s.Delete); err != nil {
		return out, err
	}
	out.DryRun, out.Request.Contents = x.DryRun, s.digest()
	if req.Contents != "" && req.Contents != out.Request.Contents {
		return out, Changed("%s has gained or lost a topic or cache, or was created again, since the preview", s.Name)
	}
	if x.Unconditional {
		return out, x.Propose(s.Delete)
	}
	count, hidesRecords := x.describeScope(s, &out.Effect)
	out.Request.UnfinishedJobs, out.Request.MaxRecords = anyIfSome(out.UnfinishedJobs), limitFor(count)
	switch {
	case out.DryRun:
		return out, nil
	case hidesRecords && req.MaxRecords != nil && req.Contents == "": // only a preview has said what is uncounted
		return out, Changed("max_records cannot be checked, because %s has uncounted topics: send the request of a dry run",
			s.Name)
	case overLimit(count, req.MaxRecords):
		return out, unconfirmed(&out.Effect)
	}
	if err := permit(&out.Effect, req.UnfinishedJobs, false); err != nil {
		return out, err
	}
	return out, x.Propose(s.Delete)
}

// describeScope returns the number of records and keys, or -1 if it is unknown. It does not fail, because a scope with
// an offline partition must remain deletable.
func (x *Planner) describeScope(s *Scope, e *apitypes.Effect) (_ int64, hidesRecords bool) {
	counted := slices.DeleteFunc(slices.Clone(s.Topics), func(t *metadata.Topic) bool {
		// A count, or the name in a warning, would tell the caller what an ACL hides.
		hidden := t.Tenant == x.Identity.Tenant && x.Identity.Grants.DeniedTopic(auth.KafkaDescribe, t.Namespace, t.Name)
		if hidden && t.Durable {
			hidesRecords, e.UnfinishedJobs = true, apitypes.AnyJobs
		}
		return hidden || !t.Durable
	})
	uncounted := len(s.Topics) - len(counted)
	for _, c := range s.Caches {
		if t := x.Image.TopicByID(c.ID); t != nil { // a cache gets its shards when it is first used
			counted = append(counted, t)
		}
	}
	var queries []ShardQuery
	for _, t := range counted {
		queries = append(queries, wholeTopic(t, ShardQuery{CountTime: countTime})...)
	}
	for i := range queries {
		queries[i].CountBytes = max(deleteCountBytes/len(queries), 1)
	}
	states, err := x.inspect(queries)
	var records, keys apitypes.RecordCount
	for _, t := range counted {
		sum := &records
		if x.Image.CacheByID(t.ID) != nil {
			sum = &keys
		}
		jobs, _ := x.queueLoss(t, states[:len(t.Partitions)])
		e.UnfinishedJobs = queuetypes.AddJobs(e.UnfinishedJobs, queuetypes.AddJobs(jobs, states[0].Schedules))
		for range t.Partitions {
			*sum, states = sum.Add(states[0].Records), states[1:]
		}
	}
	total, inTopics, inCaches := records.Count+keys.Count, records.String(), "no keys"
	if uncounted > 0 {
		inTopics += ", and all records of " + units.CountNoun(uncounted, "uncounted topic")
	}
	if keys.Count > 0 { // some may have expired
		inCaches = "up to " + units.CountNoun(keys.Count, "key")
	}
	if err != nil {
		total, inTopics, inCaches, e.Warnings = -1, "all records", "all keys", []string{err.Error()}
		if len(s.Topics) > 0 {
			e.UnfinishedJobs = apitypes.AnyJobs
		}
	}
	if e.Summary = "permanently delete " + s.Name; s.IsCache {
		e.Summary += " (" + inCaches + ")"
	} else {
		e.Summary += fmt.Sprintf(" with %s (%s) and %s (%s)", units.CountNoun(len(s.Topics), "topic"), inTopics,
			units.CountNoun(len(s.Caches), "cache"), inCaches)
	}
	if e.UnfinishedJobs != 0 {
		e.Summary += ", including " + apitypes.DescribeJobs(e.UnfinishedJobs)
	}
	return total, hidesRecords
}
