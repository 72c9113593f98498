package controller

import (
	"fmt"
	"maps"
	"strings"
	"testing"

	"google.golang.org/protobuf/reflect/protoreflect"

	"github.com/felixlog/felix/controller/internal/metadatapb"
	"github.com/felixlog/felix/internal/testutil"
	"github.com/felixlog/felix/metadata"
	"github.com/felixlog/felix/metadata/kafkaconfig"
)

// addedElements holds the metadata version of each addition whose definition cannot name one, such as a new value of a
// config. checkVersion does not see these, so the commands that store them must check the version.
var addedElements = testutil.Schema{
	"group config felix.disconnect.detection":         4,
	"group config streams.assignor.name":              4,
	"group config streams.heartbeat.interval.ms":      4,
	"group config streams.initial.rebalance.delay.ms": 4,
	"group config streams.num.standby.replicas":       4,
	"group config streams.rack.aware.assignment.tags": 4,
	"group config streams.session.timeout.ms":         4,
}

// probeValues reveal a change of the values that a topic config accepts, which an older node could not parse or obey.
var probeValues = []string{"", "true", "false", "-3", "-2", "-1", "0", "1", "23", "1048576", "2147483648", "other"}

func TestMetadataIsCompatibleWithTheLastRelease(t *testing.T) {
	s := testutil.Schema{fmt.Sprintf("entry format %d, snapshot format %d", entryFormat, snapshotFormat): 0}
	s.AddProto(new(metadatapb.Delta).ProtoReflect().Descriptor().ParentFile())
	for _, d := range kafkaconfig.TopicConfigs() {
		s["topic config "+d.Name] = int(d.Since)
		for _, value := range probeValues {
			if _, err := kafkaconfig.CanonicalOverrides(map[string]string{d.Name: value}); err == nil {
				s[fmt.Sprintf("topic config %s: accepts %q", d.Name, value)] = 0
			}
		}
		for _, synonym := range d.Synonyms {
			s["topic default "+synonym.Name] = int(d.Since)
		}
	}
	for _, setting := range (&metadata.GroupConfig{}).Settings() {
		s["group config "+setting.Name] = 0
	}
	for _, setting := range (&metadata.GroupConfig{Topic: topicID(1)}).Settings() {
		s["queue setting "+setting.Name] = 0
	}
	for bit, name := range metadata.AllFeatures.Names() {
		s[fmt.Sprintf("feature %s = %d", name, bit)] = 0
	}
	addEnumerations(s)
	maps.Copy(s, addedElements)
	s.CheckAgainstRelease(t, int(metadata.MetadataLatest))
}

// addEnumerations adds the highest accepted value of each enumeration. It cannot be raised, because checkVersion sees
// only field numbers. A new value needs a new field.
func addEnumerations(s testutil.Schema) {
	id := topicID(1)
	d := &metadatapb.Delta{
		Full:    true,
		Tenants: []*metadatapb.Tenant{{Keys: []*metadatapb.SigningKey{{Seed: make([]byte, 32), State: 1}}}},
		Topics:  []*metadatapb.Topic{{Id: id[:], Partitions: []*metadatapb.Partition{{}}}},
		Nodes:   []*metadatapb.Node{{}},
		Caches:  []*metadatapb.Cache{{Id: id[:]}},
		Quotas:  []*metadatapb.Quota{{}},
		Users:   []*metadatapb.User{{Credentials: []*metadatapb.Credential{{Mechanism: 1}}}},
	}
	var visit func(protoreflect.Message)
	visit = func(m protoreflect.Message) {
		for i := range m.Descriptor().Fields().Len() {
			f := m.Descriptor().Fields().Get(i)
			original := m.Get(f)
			if f.IsList() && f.Message() != nil && m.Has(f) {
				visit(original.List().Get(0).Message())
			}
			if f.IsList() || f.Kind() != protoreflect.Uint32Kind {
				continue
			}
			for value := uint32(1); value < 64; value++ {
				m.Set(f, protoreflect.ValueOfUint32(value))
				err := newState(metadata.NewImage(nil)).applyDelta(1, d)
				if err != nil && strings.Contains(err.Error(), "enumeration") {
					s[fmt.Sprintf("enumeration %s <= %d", f.FullName(), value-1)] = int(f.Number()) / fieldNumbersPerVersion
					break
				}
			}
			m.Set(f, original)
		}
	}
	visit(d.ProtoReflect())
}
