package controller

import (
	"errors"
	"fmt"
	"reflect"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/go-json-experiment/json"
	"github.com/go-json-experiment/json/jsontext"
	"google.golang.org/protobuf/proto"

	"github.com/felixlog/felix/controller/internal/metadatapb"
	"github.com/felixlog/felix/internal/cluster"
	"github.com/felixlog/felix/internal/errcode"
)

// forwardable lists the commands that a node may send to the leader. Their type and field names are part of the peer
// protocol. A command that speaks for one node also needs a case in maySend.
var forwardable = []cluster.Command{
	cluster.ActivateSigningKey{},
	cluster.AllocateProducerIDs{},
	cluster.AlterPartitions{},
	cluster.AlterCredentials{},
	cluster.CreateLogin{},
	cluster.CreateNamespace{},
	cluster.CreatePartitions{},
	cluster.CreateResources{},
	cluster.CreateStreams{},
	cluster.CreateTenant{},
	cluster.CreateTopics{},
	cluster.CreateUser{},
	cluster.DeleteCache{},
	cluster.DeleteGrouping{},
	cluster.DeleteIssuer{},
	cluster.DeleteNamespace{},
	cluster.DeletePolicy{},
	cluster.DeleteTenant{},
	cluster.DeleteTopics{},
	cluster.DeleteUser{},
	cluster.FinalizeFeature{},
	cluster.FinalizeMetadataVersion{},
	cluster.InitializeTenant{},
	cluster.PausePlacement{},
	cluster.PlaceCache{},
	cluster.PutGrouping{},
	cluster.PutIssuer{},
	cluster.PutPolicy{},
	cluster.PutSigningKey{},
	cluster.ReassignPartitions{},
	cluster.RegisterNode{},
	cluster.AbandonShard{},
	cluster.MoveShards{},
	cluster.DrainNode{},
	cluster.StartRebalance{},
	cluster.ThrottleMoves{},
	cluster.ThrottleNode{},
	cluster.RemoveNode{},
	cluster.StopNode{},
	cluster.ReportLostReplicas{},
	cluster.RefreshLogin{},
	cluster.RetireSigningKey{},
	cluster.RevokePrincipal{},
	cluster.SetClientQuotas{},
	cluster.SetGroupConfig{},
	cluster.SetNodeSettings{},
	cluster.SetQuota{},
	cluster.SetTopicConfigs{},
	cluster.SetTopicDefaults{},
	cluster.UpdateCache{},
	cluster.UpdateStream{},
}

// commandType returns the forwardable command with the given name.
func commandType(name string) (reflect.Type, error) {
	for _, cmd := range forwardable {
		if t := reflect.TypeOf(cmd); t.Name() == name {
			return t, nil
		}
	}
	return nil, errcode.Newf(errcode.InvalidRequest, "command %.64q is unknown or cannot be forwarded", name)
}

func encodeProposal(cmd cluster.Command) (*metadatapb.Proposal, error) {
	p := new(metadatapb.Proposal)
	if g, ok := cmd.(cluster.Guarded); ok {
		p.Guarded, p.Tenant, p.Incarnation, cmd = true, g.Tenant, g.Incarnation, g.Command
	}
	p.Command = reflect.TypeOf(cmd).Name()
	if _, err := commandType(p.Command); err != nil {
		return nil, err
	}
	p.Fields = marshalJSON(cmd)
	return p, nil
}

func decodeProposal(p *metadatapb.Proposal) (cluster.Command, error) {
	t, err := commandType(p.Command)
	if err != nil {
		return nil, err
	}
	v := reflect.New(t)
	if err := unmarshalJSON(p.Fields, v.Interface()); err != nil {
		return nil, err
	}
	cmd, _ := reflect.TypeAssert[cluster.Command](v.Elem())
	if p.Guarded {
		cmd = cluster.Guarded{Tenant: p.Tenant, Incarnation: p.Incarnation, Command: cmd}
	}
	return cmd, nil
}

// encodeResult omits the resolved topic configs, because they depend on each node's defaults.
func encodeResult(res cluster.Result) []byte {
	res.Items = slices.Clone(res.Items)
	for i, item := range res.Items {
		if item.Topic != nil {
			t := *item.Topic
			t.Config, res.Items[i].Topic = nil, &t
		}
	}
	return marshalJSON(res)
}

// decodeResult resolves topic configs with the defaults in m.
func decodeResult(b []byte, m *cluster.Image) (res cluster.Result, err error) {
	err = unmarshalJSON(b, &res)
	for _, item := range res.Items {
		if t := item.Topic; t != nil && err == nil {
			t.Config, err = cluster.ParseTopicConfig(t.Overrides, m.DefaultsFor(t))
		}
	}
	return res, err
}

func encodeError(err error) *metadatapb.Error {
	if err == nil {
		return nil
	}
	e := &metadatapb.Error{Kind: errcode.Of(err).String(), Text: err.Error()}
	if conflict, ok := errors.AsType[*cluster.ConflictError](err); ok {
		e.Conflict = conflict.Code
	}
	return e
}

// sentinels are the errors that still match errors.Is after they were sent to another node.
var sentinels = []error{ErrUnknownOutcome, ErrNotController, ErrDiskFull, ErrStopped, errNotAttempted}

func decodeError(e *metadatapb.Error) error {
	if e == nil {
		return nil
	}
	if e.Conflict != "" {
		return &cluster.ConflictError{Code: e.Conflict, Text: e.Text}
	}
	for _, sentinel := range sentinels {
		if detail, ok := strings.CutPrefix(e.Text, sentinel.Error()); ok && detail == "" {
			return sentinel
		} else if ok {
			return fmt.Errorf("%w%s", sentinel, detail)
		}
	}
	for _, kind := range errcode.Kinds() {
		if kind != errcode.OK && kind.String() == e.Kind {
			return errcode.Newf(kind, "%s", e.Text)
		}
	}
	return errcode.Newf(errcode.Internal, "%s", e.Text)
}

// plainKey is a NewSigningKey without the method that prevents marshaling.
type plainKey cluster.NewSigningKey

// jsonOptions make JSON lossless for commands and results. Zero fields are omitted, so an older node rejects a new
// field only when it is used.
var jsonOptions = joinConversions(
	conversion(strconv.Quote, strconv.Unquote), // names need not be valid UTF-8
	conversion(time.Duration.String, time.ParseDuration),
	conversion( // clients can send NaN and infinity
		func(f float64) string { return strconv.FormatFloat(f, 'g', -1, 64) },
		func(s string) (float64, error) { return strconv.ParseFloat(s, 64) },
	),
	conversion(
		func(k cluster.NewSigningKey) plainKey { return plainKey(k) },
		func(k plainKey) (cluster.NewSigningKey, error) { return cluster.NewSigningKey(k), nil },
	),
	conversion(
		func(err error) []byte { return marshalProto(encodeError(err)) },
		func(b []byte) (decoded, err error) {
			var e metadatapb.Error
			err = unmarshalProto(b, &e)
			return decodeError(&e), err
		},
	),
)

type jsonConversion struct {
	marshal   *json.Marshalers
	unmarshal *json.Unmarshalers
}

// conversion encodes values of type T as the default JSON of type Wire.
func conversion[T, Wire any](to func(T) Wire, from func(Wire) (T, error)) jsonConversion {
	return jsonConversion{
		json.MarshalFunc(func(v T) ([]byte, error) { return json.Marshal(to(v), jsontext.AllowInvalidUTF8(true)) }),
		json.UnmarshalFunc(func(b []byte, v *T) (err error) {
			var w Wire
			if err = json.Unmarshal(b, &w, json.RejectUnknownMembers(true)); err == nil {
				*v, err = from(w)
			}
			return err
		}),
	}
}

func joinConversions(list ...jsonConversion) json.Options {
	var all jsonConversion
	for _, c := range list {
		all.marshal = json.JoinMarshalers(all.marshal, c.marshal)
		all.unmarshal = json.JoinUnmarshalers(all.unmarshal, c.unmarshal)
	}
	return json.JoinOptions(json.WithMarshalers(all.marshal), json.WithUnmarshalers(all.unmarshal),
		json.OmitZeroStructFields(true), json.RejectUnknownMembers(true), jsontext.AllowInvalidUTF8(true))
}

func marshalJSON(v any) []byte {
	b, err := json.Marshal(v, jsonOptions)
	if err != nil {
		panic(err) // an unsupported field type, which TestCommandsRoundTrip detects
	}
	return b
}

func unmarshalJSON(b []byte, v any) error {
	if err := json.Unmarshal(b, v, jsonOptions); err != nil {
		return errcode.Newf(errcode.InvalidRequest, "malformed controller message, or one from a newer release: %w", err)
	}
	return nil
}

func marshalProto(m proto.Message) []byte {
	b, err := proto.Marshal(m)
	if err != nil {
		panic(err) // unreachable: the schema has no required fields or UTF-8 validation
	}
	return b
}

// unmarshalProto rejects unknown fields.
func unmarshalProto(b []byte, m proto.Message) error {
	if err := (proto.UnmarshalOptions{DiscardUnknown: true}).Unmarshal(b, m); err != nil || proto.Size(m) != len(b) {
		return errcode.Newf(errcode.InvalidRequest, "malformed controller message, or one from a newer release")
	}
	return nil
}
