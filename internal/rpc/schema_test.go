package rpc

import (
	"maps"
	"testing"

	"github.com/felixlog/felix/internal/testutil"
	"github.com/felixlog/felix/metadata"
)

// addedCalls holds the metadata version of each method and byte stream that was added after the last release. Callers
// must check that version, because an older node rejects the call.
var addedCalls = testutil.Schema{
	"rpc Queues.ApplyPage(QueuePageUpdate) QueuePageResult":                  3,
	"rpc Queues.ReadPage(QueuePageQuery) QueuePage":                          3,
	"rpc Queues.CreateIfEmpty(QueueSeek) Empty":                              3,
	"rpc Schedules.ApplyPage(SchedulePageUpdate) ScheduleCheckpoint":         3,
	"rpc Release.ScheduleAuthors(ScheduleAuthorsRequest) Strings":            3,
	"rpc ShareGroups.Subscription(ShareSubscriptionQuery) ShareSubscription": 3,
	"rpc Schemas.Check(SchemaCheck) SchemaCheckResults":                      3,
	"rpc Broker.SchemaRejections(Bytes) SchemaRejectionSummary":              3,
}

// ignorableFields holds the fields of responses that were added after the last release without a metadata version.
// Each maps to testutil.Ignorable.
var ignorableFields = testutil.Schema{
	"felix.rpc.QueueInfo: bool empty_shard = 301":                                   testutil.Ignorable,
	"felix.rpc.MirrorDiscovery: repeated string schemas_missing = 310":              testutil.Ignorable,
	"felix.rpc.MirrorDiscovery: string schemas_unlisted = 311":                      testutil.Ignorable,
	"felix.rpc.MirrorDiscovery: string schemas_progress = 312":                      testutil.Ignorable,
	"felix.rpc.MirrorDiscovery: bool schedules_checked = 320":                       testutil.Ignorable,
	"felix.rpc.MirrorDiscovery: repeated felix.rpc.MirrorSchedules schedules = 321": testutil.Ignorable,
	"felix.rpc.HTTPResult: string history = 300":                                    testutil.Ignorable,
}

// optionalCalls holds the calls that were added without a metadata version. If a node lacks one, only the operator's
// request that needs it fails, and its error asks for the upgrade.
var optionalCalls = testutil.Schema{
	"rpc Actions.Inspect(ActionQuery) ActionState": testutil.Ignorable,
	"rpc Actions.Apply(ActionChange) Empty":        testutil.Ignorable,
	"stream api-kafka":                             testutil.Ignorable,
}

func TestCallsAreCompatibleWithTheLastRelease(t *testing.T) {
	s := testutil.Schema{}
	s.AddProto(schema())
	methods := map[string]bool{}
	for i := range schema().Services().Len() {
		service := schema().Services().Get(i)
		for j := range service.Methods().Len() {
			methods[string(service.Name()+"."+service.Methods().Get(j).Name())] = true
		}
	}
	for name := range access {
		if !methods[name] {
			s["stream "+name] = 0
		}
	}
	maps.Copy(s, addedCalls)
	maps.Copy(s, ignorableFields)
	maps.Copy(s, optionalCalls)
	s.CheckAgainstRelease(t, int(metadata.MetadataLatest))
}
