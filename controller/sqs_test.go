package controller

import (
	"bytes"
	"testing"

	"google.golang.org/protobuf/proto"

	"github.com/felixlog/felix/internal/testutil"
	"github.com/felixlog/felix/metadata"
)

func TestFormatOfTheSeedOfKeyPairs(t *testing.T) {
	want := fullSnapshot()
	want.MetadataVersion, want.Tenants[0].KeyPairSeed = 4, bytes.Repeat([]byte{7}, 32)
	image, err := DecodeSnapshot(testutil.Fixture(t, "snapshot-v4-key-pairs", EncodeSnapshot(imageOfDelta(t, want))), nil)
	testutil.Must(t, err)
	tenant := want.Tenants[0].Name
	image, res := Execute(image, metadata.EnableKeyPairs{Tenant: tenant, Key: metadata.KeyFromSeed(make([]byte, 32))})
	testutil.Must(t, res.Err)
	if got := newDelta(nil, image).Tenants[0]; !proto.Equal(got, want.Tenants[0]) {
		t.Errorf("got  %v\nwant %v", got, want.Tenants[0])
	}
}

func TestFormatOfAnSQSQueueAndOfCopiedSettings(t *testing.T) {
	d := fullSnapshot()
	d.MetadataVersion, d.GroupConfigs[0].Group, d.GroupConfigs[0].Tenant = 4, metadata.SQSGroup, d.Topics[0].Tenant
	d.GroupConfigs[0].Topic = d.Topics[0].Id
	d.GroupConfigs[0].Values = map[string]string{"sqs": "DelaySeconds=5&OwnsTopic=true", "copied_settings": "east order sqs"}
	image, err := DecodeSnapshot(testutil.Fixture(t, "snapshot-v4-sqs-queue", EncodeSnapshot(imageOfDelta(t, d))), nil)
	testutil.Must(t, err)
	q := metadata.SQSQueueOf(image, image.TopicByID([16]byte(d.Topics[0].Id)))
	mirror, keys := q.Config.CopiedBy()
	testutil.ExpectDecoded(t, []any{true, "5", "east", []string{"order", "sqs"}},
		[]any{q.OwnsTopic(), q.Attribute(metadata.SQSDelaySeconds), mirror, keys}, nil)
}

func TestSQSNeedsMetadataVersion4(t *testing.T) {
	d := fullSnapshot()
	d.MetadataVersion = 3
	image := imageOfDelta(t, d)
	for _, cmd := range []metadata.Command{
		metadata.EnableKeyPairs{Tenant: d.Tenants[0].Name, Key: metadata.KeyFromSeed(make([]byte, 32))},
		metadata.ChangeSQSQueue{Action: metadata.CreateSQSQueue},
	} {
		if _, res := Execute(image, cmd); !metadata.IsNotFinalized(res.Err) {
			t.Errorf("%T: got %v", cmd, res.Err)
		}
	}
}
