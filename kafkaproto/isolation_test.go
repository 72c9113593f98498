package kafkaproto

import (
	"fmt"
	"slices"
	"testing"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/felixlog/felix/broker"
	"github.com/felixlog/felix/metadata"
)

// isolationCase checks tenant isolation for one API. probe sends requests and summarizes the responses; wantA and
// wantB are the expected summaries for tenants a and b.
//
// Both tenants have a topic "shared": a's has 2 partitions and 3 records, and b's has 1 empty partition. Only tenant
// a has the topic "only-a".
type isolationCase struct {
	probe        func(w *isolationTopicIDs, c *client) string
	wantA, wantB string
	// exemption explains why the API exposes no tenant data. If it is set, probe is nil.
	exemption string
}

// isolationTopicIDs holds the IDs of tenant a's topics in TestTenantIsolation.
type isolationTopicIDs struct {
	onlyA, sharedA [16]byte
}

const noTenantData = "responses contain no tenant data"

// isolationCases maps API keys to their isolation checks. TestTenantIsolation fails if a supported API is missing.
var isolationCases = map[int16]isolationCase{
	0: {probe: func(w *isolationTopicIDs, c *client) string {
		byName := produceSummary(c, newProduceRequest("only-a", 0, oneRecord))
		byID := newProduceRequest("", 0, oneRecord)
		byID.Version, byID.Topics[0].TopicID = 13, w.onlyA
		return fmt.Sprint(byName, " ", produceSummary(c, byID))
	}, wantA: "0@0 0@1", wantB: "3@-1 100@-1"},
	1: {probe: func(w *isolationTopicIDs, c *client) string {
		byID := newFetchRequest("", 0)
		byID.Version, byID.Topics[0].TopicID = 13, w.sharedA
		return fmt.Sprint(fetchSummary(c, newFetchRequest("shared", 0)), " ",
			fetchSummary(c, newFetchRequest("only-a", 0)), " ", fetchSummary(c, byID))
	}, wantA: "0:3 0:2 0:3", wantB: "0:0 3:-1 100:-1"},
	2: {probe: func(_ *isolationTopicIDs, c *client) string {
		return eachTopic(func(topic string) any {
			req := kmsg.NewPtrListOffsetsRequest()
			req.Version = 7
			req.Topics = []kmsg.ListOffsetsRequestTopic{
				{
					Topic: topic, Partitions: []kmsg.ListOffsetsRequestTopicPartition{
						{Timestamp: -1, CurrentLeaderEpoch: -1},
					},
				},
			}
			p := c.roundTrip(req).(*kmsg.ListOffsetsResponse).Topics[0].Partitions[0]
			return fmt.Sprint(p.ErrorCode, ":", p.Offset)
		})
	}, wantA: "0:3 0:2", wantB: "0:0 3:-1"},
	3: {probe: func(w *isolationTopicIDs, c *client) string {
		req := kmsg.NewPtrMetadataRequest()
		req.Version = 12
		got := []string{}
		for _, m := range c.roundTrip(req).(*kmsg.MetadataResponse).Topics {
			got = append(got, fmt.Sprint(*m.Topic, ":", len(m.Partitions)))
		}
		req.Topics = []kmsg.MetadataRequestTopic{{TopicID: w.onlyA}}
		return fmt.Sprint(got, c.roundTrip(req).(*kmsg.MetadataResponse).Topics[0].ErrorCode)
	}, wantA: "[only-a:1 shared:2] 0", wantB: "[shared:1] 100"},
	17: {exemption: noTenantData},
	18: {exemption: noTenantData},
	19: {probe: func(_ *isolationTopicIDs, c *client) string {
		req := kmsg.NewPtrCreateTopicsRequest()
		req.Version, req.ValidateOnly = 7, true
		for _, topic := range []string{"shared", "only-a"} {
			req.Topics = append(req.Topics, kmsg.CreateTopicsRequestTopic{
				Topic: topic, NumPartitions: 1, ReplicationFactor: 1,
			})
		}
		resp := c.roundTrip(req).(*kmsg.CreateTopicsResponse)
		return fmt.Sprint(resp.Topics[0].ErrorCode, " ", resp.Topics[1].ErrorCode)
	}, wantA: "36 36", wantB: "36 0"},
	20: {probe: func(w *isolationTopicIDs, c *client) string {
		req := kmsg.NewPtrDeleteTopicsRequest()
		req.Version = 6
		id := w.onlyA
		id[15] ^= 1 // an unknown ID must be indistinguishable from another tenant's ID
		for _, id := range [][16]byte{id, w.onlyA} {
			req.Topics = append(req.Topics, kmsg.DeleteTopicsRequestTopic{TopicID: id})
		}
		if c.tenant == "a" {
			req.Topics = req.Topics[:1]
		}
		missing := "missing"
		req.Topics = append(req.Topics, kmsg.DeleteTopicsRequestTopic{Topic: &missing})
		got := ""
		for _, m := range c.roundTrip(req).(*kmsg.DeleteTopicsResponse).Topics {
			got += fmt.Sprint(m.ErrorCode, m.Topic == nil, " ")
		}
		return got
	}, wantA: "100 true 3 false ", wantB: "100 true 100 true 3 false "},
	21: {probe: func(_ *isolationTopicIDs, c *client) string {
		return eachTopic(func(topic string) any {
			req := kmsg.NewPtrDeleteRecordsRequest()
			req.Topics = []kmsg.DeleteRecordsRequestTopic{
				{Topic: topic, Partitions: []kmsg.DeleteRecordsRequestTopicPartition{{Offset: 0}}},
			}
			return c.roundTrip(req).(*kmsg.DeleteRecordsResponse).Topics[0].Partitions[0].ErrorCode
		})
	}, wantA: "0 0", wantB: "0 3"},
	22: {exemption: "producer IDs are globally unique"},
	23: {probe: func(_ *isolationTopicIDs, c *client) string {
		return eachTopic(func(topic string) any {
			req := kmsg.NewPtrOffsetForLeaderEpochRequest()
			req.Version = 4
			req.Topics = []kmsg.OffsetForLeaderEpochRequestTopic{
				{Topic: topic, Partitions: []kmsg.OffsetForLeaderEpochRequestTopicPartition{{CurrentLeaderEpoch: -1}}},
			}
			p := c.roundTrip(req).(*kmsg.OffsetForLeaderEpochResponse).Topics[0].Partitions[0]
			return fmt.Sprint(p.ErrorCode, ":", p.EndOffset)
		})
	}, wantA: "0:3 0:2", wantB: "0:0 3:-1"},
	29: {exemption: "always rejected"},
	30: {exemption: "always rejected"},
	31: {exemption: "always rejected"},
	32: {probe: func(_ *isolationTopicIDs, c *client) string {
		return eachTopic(func(topic string) any {
			req := kmsg.NewPtrDescribeConfigsRequest()
			req.Resources = []kmsg.DescribeConfigsRequestResource{
				{
					ResourceType: kmsg.ConfigResourceTypeTopic, ResourceName: topic,
					ConfigNames: []string{"retention.ms"},
				},
			}
			r := c.roundTrip(req).(*kmsg.DescribeConfigsResponse).Resources[0]
			if r.ErrorCode != 0 {
				return r.ErrorCode
			}
			return *r.Configs[0].Value
		})
	}, wantA: "1111 604800000", wantB: "604800000 3"},
	33: {probe: func(_ *isolationTopicIDs, c *client) string {
		return eachTopic(func(topic string) any {
			req := kmsg.NewPtrAlterConfigsRequest()
			req.ValidateOnly = true
			req.Resources = []kmsg.AlterConfigsRequestResource{
				{ResourceType: kmsg.ConfigResourceTypeTopic, ResourceName: topic},
			}
			return c.roundTrip(req).(*kmsg.AlterConfigsResponse).Resources[0].ErrorCode
		})
	}, wantA: "0 0", wantB: "0 3"},
	34: {probe: func(_ *isolationTopicIDs, c *client) string {
		return eachTopic(func(topic string) any {
			req := kmsg.NewPtrAlterReplicaLogDirsRequest()
			req.Version = 2
			req.Dirs = []kmsg.AlterReplicaLogDirsRequestDir{
				{Dir: "/x", Topics: []kmsg.AlterReplicaLogDirsRequestDirTopic{{Topic: topic, Partitions: []int32{0}}}},
			}
			return c.roundTrip(req).(*kmsg.AlterReplicaLogDirsResponse).Topics[0].Partitions[0].ErrorCode
		})
	}, wantA: "57 57", wantB: "57 3"},
	35: {probe: func(_ *isolationTopicIDs, c *client) string {
		req := kmsg.NewPtrDescribeLogDirsRequest()
		req.Version = 4
		got := []string{}
		for _, m := range c.roundTrip(req).(*kmsg.DescribeLogDirsResponse).Dirs[0].Topics {
			got = append(got, fmt.Sprint(m.Topic, ":", len(m.Partitions)))
		}
		return fmt.Sprint(got)
	}, wantA: "[only-a:1 shared:2]", wantB: "[shared:1]"},
	36: {exemption: noTenantData},
	37: {probe: func(_ *isolationTopicIDs, c *client) string {
		return eachTopic(func(topic string) any {
			req := kmsg.NewPtrCreatePartitionsRequest()
			req.ValidateOnly = true
			req.Topics = []kmsg.CreatePartitionsRequestTopic{{Topic: topic, Count: 2}}
			return c.roundTrip(req).(*kmsg.CreatePartitionsResponse).Topics[0].ErrorCode
		})
	}, wantA: "37 0", wantB: "0 3"},
	38: {exemption: "always rejected"},
	39: {exemption: "always rejected"},
	40: {exemption: "always rejected"},
	41: {exemption: "always rejected"},
	43: {probe: func(_ *isolationTopicIDs, c *client) string {
		req := kmsg.NewPtrElectLeadersRequest()
		req.Version = 2
		all := len(c.roundTrip(req).(*kmsg.ElectLeadersResponse).Topics)
		return fmt.Sprint(all, " ", eachTopic(func(topic string) any {
			req.Topics = []kmsg.ElectLeadersRequestTopic{{Topic: topic, Partitions: []int32{0}}}
			return c.roundTrip(req).(*kmsg.ElectLeadersResponse).Topics[0].Partitions[0].ErrorCode
		}))
	}, wantA: "2 84 84", wantB: "1 84 3"},
	44: {probe: func(_ *isolationTopicIDs, c *client) string {
		return eachTopic(func(topic string) any {
			req := kmsg.NewPtrIncrementalAlterConfigsRequest()
			req.ValidateOnly = true
			req.Resources = []kmsg.IncrementalAlterConfigsRequestResource{
				{ResourceType: kmsg.ConfigResourceTypeTopic, ResourceName: topic},
			}
			return c.roundTrip(req).(*kmsg.IncrementalAlterConfigsResponse).Resources[0].ErrorCode
		})
	}, wantA: "0 0", wantB: "0 3"},
	45: {probe: func(_ *isolationTopicIDs, c *client) string {
		return eachTopic(func(topic string) any {
			req := kmsg.NewPtrAlterPartitionAssignmentsRequest()
			req.Topics = []kmsg.AlterPartitionAssignmentsRequestTopic{
				{Topic: topic, Partitions: make([]kmsg.AlterPartitionAssignmentsRequestTopicPartition, 1)},
			}
			return c.roundTrip(req).(*kmsg.AlterPartitionAssignmentsResponse).Topics[0].Partitions[0].ErrorCode
		})
	}, wantA: "85 85", wantB: "85 3"},
	46: {exemption: "never lists anything"},
	48: {probe: func(_ *isolationTopicIDs, c *client) string {
		return describeQuotas(c, false)
	}, wantA: "user=u,producer:1e+09", wantB: ""},
	49: {probe: func(_ *isolationTopicIDs, c *client) string {
		if c.tenant == "b" { // must not remove tenant a's quota of the same name
			return alterQuotas(c, false, quotaEdit{"user=u", producerRate, 0})
		}
		return describeQuotas(c, false)
	}, wantA: "user=u,producer:1e+09", wantB: "0"},
	50: {exemption: noTenantData},
	51: {exemption: "always rejected"},
	55: {exemption: noTenantData},
	57: {exemption: "always rejected"},
	60: {exemption: noTenantData},
	61: {probe: func(_ *isolationTopicIDs, c *client) string {
		return eachTopic(func(topic string) any {
			req := kmsg.NewPtrDescribeProducersRequest()
			req.Topics = []kmsg.DescribeProducersRequestTopic{{Topic: topic, Partitions: []int32{0}}}
			return c.roundTrip(req).(*kmsg.DescribeProducersResponse).Topics[0].Partitions[0].ErrorCode
		})
	}, wantA: "0 0", wantB: "0 3"},
	74: {probe: func(_ *isolationTopicIDs, c *client) string {
		req := kmsg.NewPtrListConfigResourcesRequest()
		req.Version, req.ResourceTypes = 1, []int8{2}
		got := []string{}
		for _, r := range c.roundTrip(req).(*kmsg.ListConfigResourcesResponse).ConfigResources {
			got = append(got, r.Name)
		}
		return fmt.Sprint(got)
	}, wantA: "[only-a shared]", wantB: "[shared]"},
	75: {probe: func(_ *isolationTopicIDs, c *client) string {
		return eachTopic(func(topic string) any {
			req := kmsg.NewPtrDescribeTopicPartitionsRequest()
			req.ResponsePartitionLimit = 100
			req.Topics = []kmsg.DescribeTopicPartitionsRequestTopic{{Topic: topic}}
			m := c.roundTrip(req).(*kmsg.DescribeTopicPartitionsResponse).Topics[0]
			return fmt.Sprint(m.ErrorCode, ":", len(m.Partitions))
		})
	}, wantA: "0:2 0:1", wantB: "0:1 3:0"},
}

// groupAPIKeys lists the group APIs. TestGroupEndToEnd and package server cover their tenant isolation.
var groupAPIKeys = []int16{8, 9, 10, 11, 12, 13, 14, 15, 16, 42, 47, 68, 69, 76, 77, 78, 79, 88, 89, 90, 91, 92}

// transactionAPIKeys lists the transaction APIs. Package server tests their tenant isolation.
var transactionAPIKeys = []int16{24, 25, 26, 27, 28, 65, 66}

// oneRecord is a single-record batch. Each test that uses it must initialize it.
var oneRecord []byte

// eachTopic calls send for the topics "shared" and "only-a" and joins the results.
func eachTopic(send func(topic string) any) string {
	return fmt.Sprint(send("shared"), " ", send("only-a"))
}

// produceSummary sends req with one record and returns "errorCode@baseOffset".
func produceSummary(c *client, req *kmsg.ProduceRequest) string {
	req.Topics[0].Partitions[0].Records = slices.Clone(oneRecord)
	p := c.roundTrip(req).(*kmsg.ProduceResponse).Topics[0].Partitions[0]
	return fmt.Sprint(p.ErrorCode, "@", p.BaseOffset)
}

// fetchSummary sends req without waiting for records and returns "errorCode:highWatermark".
func fetchSummary(c *client, req *kmsg.FetchRequest) string {
	req.MaxWaitMillis = 0
	resp := c.roundTrip(req).(*kmsg.FetchResponse)
	p := resp.Topics[0].Partitions[0]
	return fmt.Sprint(p.ErrorCode, ":", p.HighWatermark)
}

// Two tenants with identically named topics call every supported API and must see only their own data.
func TestTenantIsolation(t *testing.T) {
	h := newBrokerHarness(t, func(o *Options) {
		o.Anonymous, o.Verifier, o.AutoCreate = nil, acceptAllVerifier{}, false
	})
	oneRecord = makeBatch(t, 1, []byte("x"))
	for _, tenant := range []string{"a", "b"} {
		if res, err := h.meta.Propose(t.Context(), metadata.CreateTenant{Name: tenant}); err != nil || res.Err != nil {
			t.Fatal(err, res.Err)
		}
	}
	create := func(tenant, stream string, partitions int32, configs map[string]string) [16]byte {
		res := h.b.Admin().CreateTopics(t.Context(), &Caller{Tenant: tenant}, []broker.NewTopic{
			{Namespace: "default", Stream: stream, Partitions: partitions, ReplicationFactor: 1, Configs: configs},
		}, false)
		if res[0].Err != nil {
			t.Fatal(res[0].Err)
		}
		return res[0].Topic.ID
	}
	w := &isolationTopicIDs{}
	w.sharedA = create("a", "shared", 2, map[string]string{"retention.ms": "1111"})
	w.onlyA = create("a", "only-a", 1, nil)
	create("b", "shared", 1, nil)
	clients := map[string]*client{}
	for _, tenant := range []string{"a", "b"} {
		c := h.dial()
		c.authenticateAs(tenant)
		c.tenant = tenant
		clients[tenant] = c
	}
	clients["a"].roundTrip(newProduceRequest("shared", 0, makeBatch(t, 3, []byte("x"))))
	if got := alterQuotas(clients["a"], false, quotaEdit{"user=u", producerRate, 1e9}); got != "0" {
		t.Fatal(got)
	}
	for _, a := range newAPITable(servedAPIs(true)...).sorted {
		tc, known := isolationCases[a.key]
		switch {
		case slices.Contains(groupAPIKeys, a.key), slices.Contains(transactionAPIKeys, a.key), known && tc.exemption != "":
			continue
		case !known:
			t.Errorf("%s (%d) has no entry in isolationCases", a.name, a.key)
			continue
		}
		t.Run(a.name, func(t *testing.T) {
			for _, tenant := range []string{"a", "b", "a"} { // repeat a to check that b had no effect on it
				if a.key == keyProduce && tenant == "a" && clients["a"].probed[a.key] {
					continue // a second produce would return different offsets
				}
				want := tc.wantA
				if tenant == "b" {
					want = tc.wantB
				}
				c := clients[tenant]
				c.t = t
				if got := tc.probe(w, c); got != want {
					t.Errorf("tenant %s sees %q, want %q", tenant, got, want)
				}
				if c.probed == nil {
					c.probed = map[int16]bool{}
				}
				c.probed[a.key] = true
			}
		})
	}
}
