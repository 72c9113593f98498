package controller

import (
	"errors"
	"fmt"
	"hash/crc32"
	"reflect"
	"slices"
	"strings"
	"testing"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"

	"github.com/felixlog/felix/controller/internal/metadatapb"
	"github.com/felixlog/felix/internal/testutil"
	"github.com/felixlog/felix/metadata"
	"github.com/felixlog/felix/metadata/kafkaconfig"
)

// fillFields sets the fields of metadata versions 1 and 2, except for maps. A string gets its field's name, and a
// number gets 1000 plus its field's number. Most fields of type uint32 are enumerations, so they get 1.
func fillFields(m protoreflect.Message) {
	for i := range m.Descriptor().Fields().Len() {
		f := m.Descriptor().Fields().Get(i)
		n := 1000 + int32(f.Number())
		scalar := protoreflect.ValueOf(map[protoreflect.Kind]any{
			protoreflect.BoolKind: true, protoreflect.StringKind: string(f.Name()),
			protoreflect.BytesKind: fmt.Appendf(nil, "%-16.16s", f.Name()),
			protoreflect.Int32Kind: n, protoreflect.Sint32Kind: n, protoreflect.Uint32Kind: uint32(1),
			protoreflect.Int64Kind: int64(n), protoreflect.Sint64Kind: int64(n), protoreflect.Uint64Kind: uint64(n),
		}[f.Kind()])
		switch {
		case f.IsMap(), f.Number() >= 3*fieldNumbersPerVersion, strings.HasPrefix(string(f.Name()), "removed_"):
		case f.IsList() && f.Message() != nil:
			fillFields(m.Mutable(f).List().AppendMutable().Message())
		case f.IsList():
			m.Mutable(f).List().Append(scalar)
		case f.Message() != nil:
			fillFields(m.Mutable(f).Message())
		default:
			m.Set(f, scalar)
		}
	}
}

// fullSnapshot returns a snapshot that sets every field.
func fullSnapshot() *metadatapb.Delta {
	d := new(metadatapb.Delta)
	fillFields(d.ProtoReflect())
	d.MetadataVersion, d.Receipts, d.PartitionUpdates = 2, nil, nil
	d.TopicDefaults = map[string]string{"log.retention.ms": "11"}
	d.Tenants[0].Keys = []*metadatapb.SigningKey{
		{Id: "current", Seed: fmt.Appendf(nil, "%-32s", "seed"), State: 2},
		{Id: "previous", Public: fmt.Appendf(nil, "%-32s", "public"), State: 3},
	}
	topic := d.Topics[0]
	topic.Overrides, topic.Consistency, topic.Routing = map[string]string{"segment.ms": "12"}, 2, 3
	topic.Partitions[0].MoveReason, topic.Partitions[0].Version = 3, 13
	d.Caches[0].Routing, d.Quotas[0].UserKind, d.Nodes[0].MaxMetadataVersion = 3, 2, 2
	d.GroupConfigs[0].Values = map[string]string{"order": "key"}
	d.Tiering.Nodes = map[int32]*metadatapb.TierStore{14: {Id: "id", Location: "location", Failure: "failure"}}
	d.Tiering.PreviousClaim.Count = 15
	return d
}

// listFields returns a line for each scalar in v that is not zero.
func listFields(name string, v reflect.Value) (lines []string) {
	switch kind := v.Kind(); {
	case v.IsZero(), strings.HasSuffix(name, ".Config"): // a topic's config is derived
	case kind == reflect.Pointer:
		return listFields(name, v.Elem())
	case kind == reflect.Struct:
		for field, value := range v.Fields() {
			lines = append(lines, listFields(name+"."+field.Name, value)...)
		}
	case kind == reflect.Map, kind == reflect.Slice && v.Type().Elem().Kind() != reflect.Uint8:
		for key, value := range v.Seq2() {
			lines = append(lines, listFields(fmt.Sprintf("%s[%v]", name, key), value)...)
		}
	case kind == reflect.Slice:
		return []string{fmt.Sprintf("%s = %+q\n", name, v)}
	default:
		return []string{fmt.Sprintf("%s = %v\n", name, v)}
	}
	slices.Sort(lines)
	return lines
}

func imageOfDelta(t *testing.T, d *metadatapb.Delta) *metadata.Image {
	t.Helper()
	s := newState(metadata.NewImage(nil))
	testutil.Must(t, s.applyDelta(d.ImageVersion, d))
	return s.image
}

func TestSnapshotFormat(t *testing.T) {
	want := fullSnapshot()
	image, err := DecodeSnapshot(testutil.Fixture(t, "snapshot", EncodeSnapshot(imageOfDelta(t, want))), nil)
	testutil.Must(t, err)
	got := newDelta(nil, image)
	got.ImageVersion = image.Version()
	if !proto.Equal(got, want) {
		t.Errorf("got  %v\nwant %v", got, want)
	}
	// The comparison above misses two fields that the encoder and the decoder both swap.
	resources, _ := metadata.DiffResources(metadata.NewImage(nil), image)
	lines := listFields("", reflect.ValueOf(resources))
	lines = append(lines, listFields(".Tiering", reflect.ValueOf(image.Tiering()))...)
	testutil.Golden(t, "testdata/decoded-snapshot.txt", strings.Join(lines, ""))
}

func TestFormatOfTheFieldsOfVersion3(t *testing.T) {
	want := fullSnapshot()
	want.MetadataVersion, want.Topics[0].BeganWithCommit, want.Topics[0].BeganWithEvents = 3, true, true
	want.Topics[0].Overrides[kafkaconfig.RetentionJobsBytes] = "16"
	image, err := DecodeSnapshot(testutil.Fixture(t, "snapshot-v3", EncodeSnapshot(imageOfDelta(t, want))), nil)
	testutil.Must(t, err)
	if got := newDelta(nil, image).Topics[0]; !proto.Equal(got, want.Topics[0]) {
		t.Errorf("got  %v\nwant %v", got, want.Topics[0])
	}
}

func TestFormatOfTheRevocationsOfVersion3(t *testing.T) {
	want := fullSnapshot()
	r := want.Revocations[0]
	want.MetadataVersion, r.Lead, r.SparesOperators, r.OperatorsAt, r.OperatorsLead = 3, 17, true, 19, 18
	stored := testutil.Fixture(t, "snapshot-v3-revocations", EncodeSnapshot(imageOfDelta(t, want)))
	image, err := DecodeSnapshot(stored, nil)
	testutil.Must(t, err)
	if got := newDelta(nil, image).Revocations[0]; !proto.Equal(got, r) {
		t.Errorf("got  %v\nwant %v", got, r)
	}
}

func TestFormatOfTheLoginsOfVersion3(t *testing.T) {
	want := fullSnapshot()
	want.MetadataVersion, want.Logins[0].HasPublicId = 3, true
	image, err := DecodeSnapshot(testutil.Fixture(t, "snapshot-v3-logins", EncodeSnapshot(imageOfDelta(t, want))), nil)
	testutil.Must(t, err)
	if got := newDelta(nil, image).Logins[0]; !proto.Equal(got, want.Logins[0]) {
		t.Errorf("got  %v\nwant %v", got, want.Logins[0])
	}
}

func TestFormatOfTheIssuersOfVersion3(t *testing.T) {
	want := fullSnapshot()
	want.MetadataVersion, want.Tenants[0].Issuers[0].GroupsOptional = 3, true
	image, err := DecodeSnapshot(testutil.Fixture(t, "snapshot-v3-issuers", EncodeSnapshot(imageOfDelta(t, want))), nil)
	testutil.Must(t, err)
	if got := newDelta(nil, image).Tenants[0]; !proto.Equal(got, want.Tenants[0]) {
		t.Errorf("got  %v\nwant %v", got, want.Tenants[0])
	}
}

func TestFormatOfTheMirrorsOfVersion3(t *testing.T) {
	want := fullSnapshot()
	want.MetadataVersion, want.Mirrors[0].NoSchedules, want.Topics[0].Mirror.NoSchedules = 3, true, true
	image, err := DecodeSnapshot(testutil.Fixture(t, "snapshot-v3-mirrors", EncodeSnapshot(imageOfDelta(t, want))), nil)
	testutil.Must(t, err)
	if got := newDelta(nil, image); !proto.Equal(got.Mirrors[0], want.Mirrors[0]) || !proto.Equal(got.Topics[0], want.Topics[0]) {
		t.Errorf("got  %v %v\nwant %v %v", got.Mirrors[0], got.Topics[0], want.Mirrors[0], want.Topics[0])
	}
}

func TestEntryFormat(t *testing.T) {
	all := fullSnapshot()
	from := imageOfDelta(t, all)

	b := metadata.NewBuilder(from)
	old := from.SortedTopics()[0]
	changed := old.Clone()
	changed.Partitions = slices.Clone(old.Partitions)
	changed.Partitions[0].Epoch++
	changed.Partitions[0].Version++
	b.ReplaceTopic(old, changed)

	empty := &metadatapb.Delta{
		MetadataVersion: 2, ImageVersion: from.Version() + 1, Nodes: all.Nodes, TopicTombstones: all.TopicTombstones,
	}
	for name, to := range map[string]*metadata.Image{
		"entry-partition": b.Build(from.Version() + 1), "entry-removals": imageOfDelta(t, empty),
	} {
		written, err := encodeEntry(from, to, &metadatapb.Receipt{RequestId: "request", Result: []byte("result")})
		testutil.Must(t, err)
		s, stored := newState(from), testutil.Fixture(t, name, written)
		err = s.applyEntry(to.Version(), stored)
		testutil.ExpectDecoded(t, EncodeSnapshot(to), EncodeSnapshot(s.image), err)
		testutil.Must(t, proto.UnmarshalOptions{Merge: true}.Unmarshal(stored[1:len(stored)-crc32.Size], all))
	}
	all.ShelfPeriods = testShelfPeriods() // see TestShelfTimeFormat
	fields := all.ProtoReflect().Descriptor().Fields()
	for i := range fields.Len() {
		if !all.ProtoReflect().Has(fields.Get(i)) {
			t.Errorf("%s has no fixture", fields.Get(i).FullName())
		}
	}
}

// A member replaces a corrupt metadata log, but not an unsupported one.
func TestLaterFormatIsNotCorruption(t *testing.T) {
	for name, change := range map[string]func(*metadatapb.Delta){
		"version":       func(d *metadatapb.Delta) { d.MetadataVersion = 99 },
		"field":         func(d *metadatapb.Delta) { d.ProtoReflect().SetUnknown([]byte{0xf8, 0x7f, 1}) },
		"enumeration":   func(d *metadatapb.Delta) { d.Topics[0].Routing = 99 },
		"topic config":  func(d *metadatapb.Delta) { d.Topics[0].Overrides["later"] = "1" },
		"topic default": func(d *metadatapb.Delta) { d.TopicDefaults["later"] = "1" },
	} {
		d := fullSnapshot()
		change(d)
		_, err := DecodeSnapshot(appendDelta(append([]byte(snapshotMagic), snapshotFormat), d), nil)
		testutil.ExpectNewerFormat(t, err)
		if !errors.Is(err, ErrUnsupported) {
			t.Errorf("%s: got %v, want ErrUnsupported", name, err)
		}
	}
}
