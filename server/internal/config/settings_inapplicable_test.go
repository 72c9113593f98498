package config

import (
	"cmp"
	"fmt"
	"reflect"
	"slices"
	"strings"
	"testing"

	"github.com/felixlog/felix/internal/testutil"
	"github.com/felixlog/felix/metadata/kafkaconfig"
)

// fieldsConsumed finds the fields of the struct v that hold a setting, by changing each one and watching get. It
// returns whether each of them is consumed.
func fieldsConsumed(f *dataFlow, v reflect.Value, get func() string) (consumed []bool) {
	for info, field := range v.Fields() {
		before := get()
		switch kind := field.Kind(); {
		case !field.CanSet():
			continue
		case kind == reflect.Struct:
			consumed = append(consumed, fieldsConsumed(f, field, get)...)
			continue
		case kind == reflect.Array:
			for _, element := range field.Seq2() {
				consumed = append(consumed, fieldsConsumed(f, element, get)...)
			}
			continue
		case kind == reflect.Bool:
			field.SetBool(true)
		case kind == reflect.Slice:
			field.Set(reflect.MakeSlice(info.Type, 2, 2))
		case kind == reflect.Map:
			field.Set(reflect.MakeMap(info.Type))
			field.SetMapIndex(reflect.Zero(info.Type.Key()), reflect.Zero(info.Type.Elem()))
		case kind != reflect.Pointer:
			field.Set(reflect.ValueOf(int64(1<<50 + 1)).Convert(info.Type)) // non-zero in every width and unit
		}
		if get() != before {
			consumed = append(consumed, f.isConsumed(v.Type().PkgPath(), v.Type().Name(), info.Name))
		}
		field.SetZero()
	}
	return consumed
}

func TestEverySettingHasAnEffectOrIsInapplicable(t *testing.T) {
	testutil.Slow(t)
	f := newDataFlow(t)
	if _, err := f.Import(modulePath + "server"); err != nil {
		t.Fatal(err)
	}
	check := func(name, inapplicable string, config any, get func() string) {
		switch consumed := fieldsConsumed(f, reflect.ValueOf(config).Elem(), get); {
		case len(consumed) == 0:
			t.Errorf("%s is stored in no field", name)
		case inapplicable == "" && slices.Contains(consumed, false):
			t.Errorf("%s never reaches code that acts on it: implement it or declare it inapplicable", name)
		case inapplicable != "" && slices.Contains(consumed, true):
			t.Errorf("%s is declared inapplicable but is in use", name)
		}
	}
	for _, s := range settings() {
		if values, ok := startupChecks[s.name()]; ok {
			if loadExposed(s.name(), values.accepted) != nil || loadExposed(s.name(), values.rejected) == nil {
				t.Errorf("%s does not decide whether the node starts: %+v", s.name(), values)
			}
			continue
		}
		c := new(Config)
		check(s.name(), s.Inapplicable, c, s.bind(c).get)
	}
	for _, d := range kafkaconfig.TopicConfigs() {
		if f.reachesConsumer(f.overrides[d.Name]) && d.Inapplicable() == "" {
			continue
		}
		c := new(kafkaconfig.TopicConfig)
		get := func() string { return d.Value(c) }
		if d.Name == kafkaconfig.KeySubjectStrategy || d.Name == kafkaconfig.ValueSubjectStrategy {
			// Their value is the text that was set, which is kept beside the field that takes effect.
			get = func() string { return fmt.Sprint(c.Schemas[0].Strategy, c.Schemas[1].Strategy) }
		}
		check("topic config "+d.Name, d.Inapplicable(), c, get)
	}
}

// startupChecks has an accepted and a rejected value for each setting whose only effect is to allow or reject startup.
var startupChecks = map[string]struct{ accepted, rejected string }{
	"roles":                   {"broker,controller", "broker"},
	"FELIX_ALLOW_INSECURE":    {"true", "false"},
	"tls.require_cert":        {"false", "true"},
	"subscriber_queue_policy": {"drop_new", "block"},
}

// loadExposed loads a configuration that has public listeners, no certificates and one more setting.
func loadExposed(name, value string) error {
	overrides := map[string]string{"api_bind": "0.0.0.0:1", "quic_bind": "0.0.0.0:2", "FELIX_ALLOW_INSECURE": "true"}
	overrides[name] = value
	_, err := Load(Sources{Overrides: overrides})
	return err
}

func TestInapplicableSettingsWarnWhenSet(t *testing.T) {
	for _, s := range settings() {
		if s.Inapplicable == "" {
			continue
		}
		for _, set := range []bool{false, true} {
			src := Sources{}
			if set {
				src.Environ = []string{s.Env + "=" + cmp.Or(s.Default, "127.0.0.1:1")}
			}
			l, err := Load(src)
			if err != nil {
				t.Fatal(err)
			}
			if got := strings.Join(l.Warnings, "\n"); strings.Contains(got, s.name()+" has no effect") != set {
				t.Errorf("%s set = %v: warnings %q", s.name(), set, got)
			}
		}
	}
}

func TestFileWithWriterLaneSettingsLoads(t *testing.T) {
	const file = `
subscriber_queue_capacity: 512
subscriber_queue_max_bytes: 134217728
subscriber_egress_max_bytes: 268435456
subscriber_writer_lanes: 4
subscriber_lane_shard: auto
pub_queue_depth: 2048
publish_queue_wait_timeout_ms: 1000
pub_workers_per_conn: 4
`
	if _, err := Load(Sources{ReadFile: func(string) ([]byte, error) { return []byte(file), nil }}); err != nil {
		t.Error(err)
	}
}
