package raw_test

import (
	"fmt"
	"maps"
	"reflect"
	"slices"
	"strings"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/felixlog/felix/compat/raw"
)

// fields holds the values of request fields by name, at any depth. nil keeps a field's default.
type fields map[string]any

func (f fields) with(more fields) fields {
	out := maps.Clone(f)
	maps.Copy(out, more)
	return out
}

// commonFields make requests valid but harmless: they only validate, or name an unknown member or producer.
var commonFields = fields{
	"ValidateOnly": true, "MemberID": "unknown", "ProducerID": 1 << 40, "ProducerEpoch": 0, "Acks": -1,
	"ProtocolType": "consumer", "SessionTimeoutMillis": 10_000, "TransactionTimeoutMillis": 60_000,
	"PartitionMaxBytes": 1024, "NumPartitions": 1, "ReplicationFactor": 1, "Count": 2, "Partitions": 0,
	"IncludeAuthorizedOperations": true, "IncludeTopicAuthorizedOperations": true,
	"IncludeClusterAuthorizedOperations": true,
	"Configs":                            nil, "ReplicaAssignment": nil, "Assignment": nil, "ForgottenTopics": nil, "Components": nil,
}

// anyACL is the filter that matches every ACL.
var anyACL = fields{"ResourceType": 1, "ResourcePatternType": 1, "Operation": 1, "PermissionType": 1}

// probe describes a request.
type probe struct {
	key           kmsg.Key
	variant       string
	minVersion    int16
	topics        []string // the elements of every list named Topics; nil leaves such lists null
	values        fields
	lists         bool // the server omits the resources that the user may not see
	deletes       bool
	constant      bool   // no ACL changes the decision
	felixDecision string // set if Felix differs on purpose
}

func (p *probe) name() string { return strings.TrimSpace(p.key.Name() + " " + p.variant) }

// unprobedAPIs need no permission, or belong to a feature that Felix does not have.
var unprobedAPIs = []kmsg.Key{
	kmsg.ApiVersions, kmsg.SASLHandshake, kmsg.SASLAuthenticate,
	kmsg.CreateDelegationToken, kmsg.RenewDelegationToken, kmsg.ExpireDelegationToken, kmsg.DescribeDelegationToken,
}

// randomProbes returns at least one request for each of Felix's other APIs.
func (d *aclComparison) randomProbes() []probe {
	c := d.comparison
	topics := append([]string{"ab-missing"}, aclTopics...)
	d.Shuffle(len(topics), func(i, j int) { topics[i], topics[j] = topics[j], topics[i] })
	topics = topics[:1+d.IntN(2)]
	existing, doomed := []string{pick(c, aclTopics...)}, []string{pick(c, doomedTopic, "ab-missing")}
	group, id := pick(c, aclGroups...), pick(c, aclTxnIDs...)
	ofGroup, ofID := fields{"Group": group, "Groups": group}, fields{"TransactionalID": id, "TransactionalIDs": id}
	ofShare := fields{
		"GroupID": group, "GroupIDs": group, "MemberEpoch": 1, "ShareSessionEpoch": 1,
		"SubscribedTopicNames": topics[0],
	}
	batch := raw.NewBatch(time.Now().UnixMilli(), raw.Values("x")...)
	plain := batch.Encode()
	batch.Idempotent(1<<40, 0, 0).Attributes |= 0x10 // transactional
	noProducer := fields{"ProducerID": -1, "ProducerEpoch": -1}
	strangerACL := fields{
		"ResourceType": 2, "ResourceName": "z", "ResourcePatternType": 3, "Operation": 3, "PermissionType": 3,
		"Principal": "User:stranger", "Host": "*",
	}
	probes := []probe{
		{key: kmsg.Produce, minVersion: 3, topics: topics, values: fields{"Records": plain}},
		{
			key: kmsg.Produce, variant: "in a transaction", minVersion: 3, topics: topics,
			values: fields{"TransactionID": id, "Records": batch.Encode()},
		},
		{
			key: kmsg.Produce, variant: "without the ID of its transaction", minVersion: 3, topics: topics,
			values: fields{"Records": batch.Encode()}, constant: true,
		},
		{key: kmsg.Fetch, topics: topics},
		{key: kmsg.ListOffsets, topics: topics},
		{key: kmsg.OffsetForLeaderEpoch, topics: topics},
		{key: kmsg.DescribeProducers, topics: topics},
		{key: kmsg.DeleteRecords, topics: topics},
		{key: kmsg.Metadata, minVersion: 4, topics: topics, values: fields{"TopicID": nil}},
		{key: kmsg.Metadata, variant: "by ID", minVersion: 12, topics: existing, values: fields{"Topic": nil}},
		{key: kmsg.Metadata, variant: "of all", lists: true},
		{
			key: kmsg.Metadata, variant: "that creates", topics: []string{fmt.Sprint("ab-", d.Uint64())},
			values: fields{"TopicID": nil, "AllowAutoTopicCreation": true, "IncludeTopicAuthorizedOperations": false},
		},
		{key: kmsg.DescribeTopicPartitions, topics: topics},
		{key: kmsg.DescribeTopicPartitions, variant: "of all", lists: true},
		{key: kmsg.CreateTopics, topics: topics},
		{key: kmsg.CreatePartitions, topics: topics},
		{key: kmsg.DeleteTopics, topics: doomed, values: fields{"TopicNames": doomed[0], "TopicID": nil}, deletes: true},
		{
			key: kmsg.DeleteTopics, variant: "by ID", minVersion: 6, topics: []string{doomedTopic},
			values: fields{"Topic": nil}, deletes: true,
		},

		{key: kmsg.FindCoordinator, values: fields{"CoordinatorKey": group, "CoordinatorKeys": group}},
		{key: kmsg.JoinGroup, values: ofGroup},
		{key: kmsg.SyncGroup, values: ofGroup.with(fields{"Protocol": "range"})},
		{key: kmsg.Heartbeat, values: ofGroup},
		{key: kmsg.LeaveGroup, values: ofGroup},
		{key: kmsg.ConsumerGroupHeartbeat, values: ofGroup.with(fields{"MemberEpoch": 1, "SubscribedTopicNames": topics[0]})},
		{key: kmsg.DescribeGroups, values: ofGroup},
		{key: kmsg.ConsumerGroupDescribe, values: ofGroup},
		{key: kmsg.StreamsGroupHeartbeat, values: ofGroup.with(fields{"MemberEpoch": 1})},
		{key: kmsg.StreamsGroupDescribe, values: ofGroup},
		{key: kmsg.ListGroups, lists: true},
		{key: kmsg.DeleteGroups, values: ofGroup, deletes: true},
		{key: kmsg.OffsetCommit, topics: topics, values: ofGroup.with(fields{"MemberID": ""})},
		{key: kmsg.OffsetFetch, topics: topics, values: ofGroup.with(fields{"MemberID": nil})},
		{key: kmsg.OffsetFetch, variant: "of all", minVersion: 2, values: ofGroup.with(fields{"MemberID": nil}), lists: true},
		{key: kmsg.OffsetDelete, topics: doomed, values: ofGroup},
		{key: kmsg.ShareGroupHeartbeat, values: ofShare},
		{key: kmsg.ShareGroupDescribe, values: ofShare},
		{key: kmsg.ShareFetch, values: ofShare},
		{key: kmsg.ShareAcknowledge, values: ofShare},
		{key: kmsg.DescribeShareGroupOffsets, values: ofShare},
		{key: kmsg.AlterShareGroupOffsets, values: ofShare},
		{key: kmsg.DeleteShareGroupOffsets, values: ofShare},

		{
			key: kmsg.FindCoordinator, variant: "of a transaction", minVersion: 1,
			values: fields{"CoordinatorKey": id, "CoordinatorKeys": id, "CoordinatorType": 1},
		},
		{key: kmsg.InitProducerID, values: noProducer},
		{key: kmsg.InitProducerID, variant: "of a transaction", values: noProducer.with(ofID)},
		{key: kmsg.AddPartitionsToTxn, topics: topics, values: ofID},
		{key: kmsg.AddOffsetsToTxn, values: ofID.with(ofGroup)},
		{key: kmsg.TxnOffsetCommit, topics: topics, values: ofID.with(ofGroup)},
		{key: kmsg.EndTxn, values: ofID},
		{key: kmsg.DescribeTransactions, values: ofID},
		{key: kmsg.ListTransactions, lists: true},
		{key: kmsg.WriteTxnMarkers, topics: existing, values: fields{"Partitions": 9}},

		{key: kmsg.DescribeCluster},
		{key: kmsg.DescribeLogDirs, minVersion: 3},
		{key: kmsg.AlterReplicaLogDirs, topics: existing, values: fields{"Dir": "/missing"}},
		{key: kmsg.DescribeQuorum, topics: []string{"__cluster_metadata"}},
		{key: kmsg.ElectLeaders, topics: existing},
		{key: kmsg.AlterPartitionAssignments, topics: existing},
		{key: kmsg.ListPartitionReassignments},
		{key: kmsg.UpdateFeatures, values: fields{"FeatureUpdates": nil}},
		{key: kmsg.ListConfigResources},
		{key: kmsg.DescribeClientQuotas},
		{key: kmsg.AlterClientQuotas, values: fields{"Type": "user", "Name": "stranger", "Key": "producer_byte_rate", "Value": 1e6}},
		{key: kmsg.DescribeUserSCRAMCredentials, values: fields{"Name": "stranger"}},
		{key: kmsg.AlterUserSCRAMCredentials, values: fields{"Name": "stranger", "Mechanism": 1, "Upsertions": nil}},
		{key: kmsg.DescribeACLs, values: strangerACL},
		{key: kmsg.CreateACLs, values: strangerACL},
		{key: kmsg.DeleteACLs, values: strangerACL},
	}
	for _, key := range []kmsg.Key{kmsg.DescribeConfigs, kmsg.AlterConfigs, kmsg.IncrementalAlterConfigs} {
		brokers := probe{key: key, variant: "of the brokers", values: fields{"ResourceType": 4}}
		if key != kmsg.DescribeConfigs { // these affect all tenants, and a tenant controls its own ACLs
			brokers.felixDecision = codeName(kerr.ClusterAuthorizationFailed.Code)
		}
		probes = append(probes, brokers,
			probe{key: key, variant: "of a topic", values: fields{"ResourceType": 2, "ResourceName": topics[0]}},
			probe{key: key, variant: "of a group", values: fields{"ResourceType": 32, "ResourceName": group}})
	}
	return probes
}

// request builds a request. Lists of structs other than Topics get one element, and so do lists that values names.
func (s *aclServer) request(key kmsg.Key, version int16, topics []string, values fields) kmsg.Request {
	req := key.Request()
	s.fill(reflect.ValueOf(req).Elem(), topics, commonFields.with(values))
	req.SetVersion(version)
	return req
}

func (s *aclServer) fill(v reflect.Value, topics []string, values fields) {
	v.Addr().MethodByName("Default").Call(nil)
	for field, f := range v.Fields() {
		value, named := values[field.Name]
		element := func(values fields) {
			f.Set(reflect.Append(f, reflect.Zero(f.Type().Elem())))
			s.fill(f.Index(f.Len()-1), topics, values)
		}
		switch structs := f.Kind() == reflect.Slice && f.Type().Elem().Kind() == reflect.Struct; {
		case named && value == nil:
		case structs && field.Name == "Topics":
			for _, topic := range topics {
				id, exists := s.topicIDs[topic]
				if !exists {
					id = [16]byte{1}
				}
				element(fields{"Topic": topic, "TopicID": id}.with(values))
			}
		case structs:
			element(values)
		case named:
			assign(f, reflect.ValueOf(value))
		}
	}
}

// assign stores value in f, or in the single element of f if that is a pointer or a list of such values.
func assign(f, value reflect.Value) {
	switch {
	case f.Kind() == reflect.Pointer:
		f.Set(reflect.New(f.Type().Elem()))
		f = f.Elem()
	case f.Kind() == reflect.Slice && value.Kind() != reflect.Slice:
		f.Set(reflect.MakeSlice(f.Type(), 1, 1))
		f = f.Index(0)
	}
	f.Set(value.Convert(f.Type()))
}

// result is an error code or a set of authorized operations in a response, with the resource that it belongs to.
type result struct {
	name       string
	code       int16
	operations int64
}

func (s *aclServer) results(resp kmsg.Response) []result {
	return s.appendResults(nil, reflect.ValueOf(resp).Elem(), "")
}

func (s *aclServer) appendResults(list []result, v reflect.Value, name string) []result {
	for _, field := range []string{"Group", "TransactionalID", "ResourceName", "Topic"} {
		if f := reflect.Indirect(v.FieldByName(field)); f.Kind() == reflect.String && f.String() != "" {
			name = f.String()
		}
	}
	if f := v.FieldByName("TopicID"); f.IsValid() {
		for topic, id := range s.topicIDs {
			if f.Interface() == any(id) {
				name = topic
			}
		}
	}
	if name != "" && !v.FieldByName("ErrorCode").IsValid() && v.FieldByName("Partitions").Kind() == reflect.Invalid {
		list = append(list, result{name: name}) // an entry of a listing
	}
	for field, f := range v.Fields() {
		switch {
		case strings.HasSuffix(field.Name, "ErrorCode"):
			list = append(list, result{name: name, code: int16(f.Int())})
		case strings.HasSuffix(field.Name, "AuthorizedOperations") && f.Int() > 0:
			list = append(list, result{name: name, operations: f.Int()})
		case f.Kind() == reflect.Slice && f.Type().Elem().Kind() == reflect.Struct:
			for i := range f.Len() {
				list = s.appendResults(list, f.Index(i), name)
			}
		}
	}
	return list
}

// decision reduces results to what ACLs control. It names the resource only for topics, because APIs differ in how
// often they repeat the other errors.
func (p *probe) decision(results []result) string {
	set := map[string]bool{}
	for _, r := range results {
		exists := slices.Contains(slices.Concat(aclTopics, aclGroups, aclTxnIDs), r.name)
		switch r.code {
		case kerr.TopicAuthorizationFailed.Code:
			set[r.name+" denied"] = true
		case kerr.GroupAuthorizationFailed.Code, kerr.TransactionalIDAuthorizationFailed.Code,
			kerr.ClusterAuthorizationFailed.Code:
			set[codeName(r.code)] = true
		case kerr.UnknownTopicID.Code: // unlike Kafka, Felix hides that the ID of a denied topic exists
			if exists || r.name == doomedTopic {
				set[r.name+" denied"] = true
			}
		case kerr.UnknownTopicOrPartition.Code:
			if exists {
				set[r.name+" hidden"] = true
			}
		case 0:
			if p.lists && exists {
				set[r.name+" listed"] = true
			}
		}
		if r.operations != 0 && (exists || !p.lists) { // a listing can hold topics that only one server has
			set[fmt.Sprintf("%s allows %b", r.name, r.operations)] = true
		}
	}
	return strings.Join(slices.Sorted(maps.Keys(set)), ", ")
}
