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
	"rpc Queues.Reserve(QueueReservation) Empty":       4,
	"rpc Queues.Unreserve(QueueRef) Empty":             4,
	"rpc Jobs.Claim(JobClaimCall) JobClaimResult":      4,
	"rpc Jobs.Await(JobAwaitCall) Empty":               4,
	"rpc Jobs.Update(JobUpdateCall) JobUpdateResult":   4,
	"rpc Jobs.Count(JobCountCall) JobCounts":           4,
	"rpc Jobs.Cancel(JobCancelCall) String":            4,
	"rpc Jobs.List(JobListCall) JobPage":               4,
	"rpc Jobs.ChangeDeadLetters(DeadLetterCall) Int64": 4,
	"rpc Broker.RecordsSince(ShardTimes) RecordCounts": 4,
	"rpc Broker.OldestRecord(ShardID) Int64":           4,
	"rpc Streams.FindIDs(FindIDsRequest) FoundIDs":     4,

	"rpc Schedules.Open(ShardID) TicksOpened":                4,
	"rpc Schedules.Write(TickWrite) TickWritten":             4,
	"rpc Schedules.Search(TickSearch) TicksFound":            4,
	"rpc Schedules.Locate(TickLocate) TicksLocated":          4,
	"rpc Schedules.FindEmpty(ScheduleShards) ScheduleShards": 4,

	"rpc Jobs.Publish(JobPublishCall) JobPublishResult":       4,
	"rpc Jobs.Size(JobCountCall) JobCounts":                   4,
	"rpc Jobs.Manage(JobManageCall) Empty":                    4,
	"rpc Controller.VerifySignature(SignedRequest) SecretKey": 4,
}

// ignorableFields holds the fields of responses that were added after the last release without a metadata version.
// Each maps to testutil.Ignorable.
var ignorableFields = testutil.Schema{
	"felix.rpc.MirrorDiscovery: repeated MirrorNote omitted_settings = 400": testutil.Ignorable,

	"felix.rpc.QueueInfo: uint32 phase = 400":        testutil.Ignorable,
	"felix.rpc.QueueInfo: bool from_oldest = 401":    testutil.Ignorable,
	"felix.rpc.QueueInfo: bool complete = 402":       testutil.Ignorable,
	"felix.rpc.QueueInfo: Deletion deletion = 403":   testutil.Ignorable,
	"felix.rpc.ActionState: int64 delayed = 400":     testutil.Ignorable,
	"felix.rpc.ActionState: bool all_searched = 401": testutil.Ignorable,
}

// optionalCalls holds the calls that were added without a metadata version. If a node lacks one, only the operator's
// request that needs it fails, and its error asks for the upgrade.
var optionalCalls = testutil.Schema{}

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
