package controller

import (
	"errors"
	"fmt"
	"slices"
	"testing"

	"google.golang.org/protobuf/proto"

	"github.com/felixlog/felix/controller/internal/metadatapb"
	"github.com/felixlog/felix/internal/testutil"
	"github.com/felixlog/felix/metadata"
)

// The starts of these periods have another order as text.
var testShelfTime = metadata.ShelfTime{{FromMs: 90, ToMs: 200}, {FromMs: 1000, ToMs: 3000}}

func testShelfPeriods() []*metadatapb.ShelfPeriod {
	return []*metadatapb.ShelfPeriod{{FromMs: 90, ToMs: 200}, {FromMs: 1000, ToMs: 3000}}
}

func TestShelfTimeFormat(t *testing.T) {
	r := shelfRevocation(metadata.ShelfPeriod{FromMs: 1772330400000, ToMs: 1773021600000})
	testutil.Fixture(t, "shelf-period", fmt.Appendf(nil, "%s %s %d\n", r.Tenant, r.Principal, r.At))

	d := fullSnapshot()
	d.MetadataVersion, d.ShelfPeriods = 4, testShelfPeriods()
	image, err := DecodeSnapshot(testutil.Fixture(t, "snapshot-v4-shelf", EncodeSnapshot(imageOfDelta(t, d))), nil)
	testutil.Must(t, err)
	testutil.ExpectDecoded(t, testShelfTime, image.ShelfTime(), nil)
}

// A controller of the previous release holds the periods as revocations, and must compute the same hash.
func TestShelfTimeOfVersion3IsWrittenAsItWasRead(t *testing.T) {
	want := fullSnapshot()
	want.MetadataVersion, want.Revocations = 3, []*metadatapb.Revocation{
		{Tenant: metadata.SystemTenant, Principal: "node", At: 1},
		{Tenant: metadata.SystemTenant, Principal: "shelf/1/1000", At: 3000},
		{Tenant: metadata.SystemTenant, Principal: "shelf/1/90", At: 200},
		{Tenant: metadata.SystemTenant, Principal: "zone", At: 2},
		{Tenant: "t", Principal: "shelf/1/7000", At: 8000},
	}
	image := imageOfDelta(t, want)
	testutil.ExpectDecoded(t, testShelfTime, image.ShelfTime(), nil)
	if got := image.RevokedNodes(); len(got) != 2 {
		t.Errorf("the revoked nodes are %v", got)
	}
	got := newDelta(nil, image)
	got.ImageVersion = image.Version()
	if !proto.Equal(got, want) {
		t.Errorf("got  %v\nwant %v", got, want)
	}
}

func TestShelfTimeSurvivesMigratingFinalizingAndRestoring(t *testing.T) {
	base := newStateAt(t, metadata.MetadataV2).image
	b := metadata.NewBuilder(base)
	b.SetShelfTime(slices.Clone(testShelfTime))
	member, want := newState(b.Build(base.Version())), testShelfTime
	// check sends next to the member as a log entry, and also passes it through a backup and a restore.
	check := func(next *metadata.Image, err error) {
		t.Helper()
		testutil.Must(t, err)
		entry, err := encodeEntry(member.image, next)
		testutil.Must(t, err)
		testutil.Must(t, member.applyEntry(member.image.Version()+1, entry))
		testutil.ExpectDecoded(t, want, member.image.ShelfTime(), nil)

		backedUp, err := DecodeSnapshot(EncodeSnapshot(member.image), nil)
		testutil.Must(t, err)
		relocated, err := Relocate(backedUp, []metadata.Node{{ID: "n", KafkaHost: "n"}}, "")
		testutil.Must(t, err)
		b, added := metadata.NewBuilder(relocated), metadata.ShelfPeriod{FromMs: 5000, ToMs: 6000}
		b.AddShelfPeriod(added)
		restored, err := DecodeSnapshot(EncodeSnapshot(b.Build(1)), nil)
		testutil.Must(t, err)
		testutil.ExpectDecoded(t, append(slices.Clone(want), added), restored.ShelfTime(), nil)

		d := newDelta(nil, restored)
		if hasField := next.MetadataVersion() == metadata.MetadataV4; hasField != (len(d.ShelfPeriods) > 0) ||
			hasField == slices.ContainsFunc(d.Revocations, isShelfRevocation) {
			t.Errorf("version %d stores %v and %v", next.MetadataVersion(), d.ShelfPeriods, d.Revocations)
		}
	}
	check(migrate(member.image))
	for _, cmd := range []metadata.Command{
		metadata.CreateTenant{Name: "before"},
		metadata.FinalizeMetadataVersion{Version: metadata.MetadataV4},
		metadata.CreateTenant{Name: "after"},
	} {
		next, res := Execute(member.image, cmd)
		check(next, res.Err)
	}
}

func TestUnreadableShelfPeriodIsNotIgnored(t *testing.T) {
	for principal, want := range map[string]error{
		"shelf/1/9": nil, "shelf/1/10": errLaterFormat, "shelf/1/-1": errLaterFormat, "shelf/1/09": errLaterFormat,
		"shelf/1/": errLaterFormat, "shelf/2/9": errLaterFormat,
	} {
		d := fullSnapshot()
		d.Revocations = []*metadatapb.Revocation{{Tenant: metadata.SystemTenant, Principal: principal, At: 10}}
		if err := newState(metadata.NewImage(nil)).applyDelta(d.ImageVersion, d); !errors.Is(err, want) {
			t.Errorf("%s: got %v, want %v", principal, err, want)
		}
	}
	for fromMs, want := range map[int64]error{9: nil, 10: ErrCorrupt, -1: ErrCorrupt} {
		d := fullSnapshot()
		d.MetadataVersion, d.ShelfPeriods = 4, []*metadatapb.ShelfPeriod{{FromMs: fromMs, ToMs: 10}}
		if err := newState(metadata.NewImage(nil)).applyDelta(d.ImageVersion, d); !errors.Is(err, want) {
			t.Errorf("from %d: got %v, want %v", fromMs, err, want)
		}
	}
}

func FuzzShelfRevocation(f *testing.F) {
	f.Add("1/1772330400000", int64(1773021600000))
	f.Fuzz(func(t *testing.T, name string, at int64) {
		r := &metadatapb.Revocation{Tenant: metadata.SystemTenant, Principal: shelfPrefix + name, At: at}
		p, err := parseShelfRevocation(r)
		if err == nil && (!proto.Equal(shelfRevocation(p), r) || (metadata.ShelfTime{p}).ExtendMs(1, at) <= 1) {
			t.Errorf("%v was accepted, and read as %v", r, p)
		}
	})
}
