package controller

import (
	"testing"

	"github.com/felixlog/felix/internal/errcode"
	"github.com/felixlog/felix/metadata"
)

func TestMetadataVersionGatesCommands(t *testing.T) {
	s := newState(metadata.NewImage(nil))
	for _, step := range []struct {
		cmd  metadata.Command
		want errcode.Kind
	}{
		{metadata.ThrottleMoves{}, errcode.PolicyViolation},
		{metadata.FinalizeMetadataVersion{Version: metadata.MetadataLatest + 1}, errcode.InvalidRequest},
		{metadata.FinalizeMetadataVersion{Version: metadata.MetadataV2}, errcode.OK},
		{metadata.FinalizeMetadataVersion{Version: metadata.MetadataV1}, errcode.InvalidRequest},
		{metadata.ThrottleMoves{}, errcode.OK},
	} {
		if err := s.applyNext(step.cmd).Err; errcode.Of(err) != step.want {
			t.Errorf("%#v: got %v, want %v", step.cmd, err, step.want)
		}
	}
	b := metadata.NewBuilder(s.image)
	b.SetMetadataVersion(metadata.MetadataLatest + 1)
	if applyRegisterNode(b, metadata.RegisterNode{ID: "old", MaxMetadataVersion: metadata.MetadataLatest}).Err == nil {
		t.Error("a node registered without supporting the finalized version")
	}
}

func TestUserClaimRequiresMetadataVersion4(t *testing.T) {
	s := newTestState(t)
	b := metadata.NewBuilder(s.image)
	b.SetMetadataVersion(metadata.MetadataV3)
	s.image = b.Build(s.image.Version())
	plain, named := metadata.Issuer{URL: "a"}, metadata.Issuer{URL: "b", UserClaim: "sub"}
	initialize := metadata.InitializeTenant{
		Name: "new", Key: metadata.KeyFromSeed(keySeed(1)), Issuers: []metadata.Issuer{named, plain},
	}
	for _, step := range []struct {
		cmd  metadata.Command
		want errcode.Kind
	}{
		{metadata.PutIssuer{Tenant: "default", Issuer: plain}, errcode.OK},
		{metadata.PutIssuer{Tenant: "default", Issuer: named}, errcode.PolicyViolation},
		{initialize, errcode.PolicyViolation},
		{metadata.FinalizeMetadataVersion{Version: metadata.MetadataV4}, errcode.OK},
		{metadata.PutIssuer{Tenant: "default", Issuer: named}, errcode.OK},
		{initialize, errcode.OK},
	} {
		if err := s.applyNext(step.cmd).Err; errcode.Of(err) != step.want {
			t.Errorf("%#v: got %v, want %v", step.cmd, err, step.want)
		}
	}
}
