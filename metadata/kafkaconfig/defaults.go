package kafkaconfig

import (
	"errors"
	"fmt"
	"slices"
	"strconv"

	"github.com/felixlog/felix/internal/errcode"
)

// ChangeDefault applies ch to cluster-wide topic defaults, which are keyed by broker config name.
func ChangeDefault(defaults map[string]string, ch ConfigChange) error {
	d, synonym := TopicConfigBySynonym(ch.Name)
	if d == nil {
		return errcode.Newf(errcode.InvalidRequest,
			"cannot update %.64q dynamically: only the defaults of topic configs can be changed", ch.Name)
	}
	if len(ch.Value) > MaxOverrideLength {
		return errcode.Newf(errcode.InvalidRequest, "the value of %s exceeds %d bytes", ch.Name, MaxOverrideLength)
	}
	current := map[string]string{}
	if v, ok := defaults[ch.Name]; ok {
		current[d.Name] = v
	}
	value, set, err := ApplyConfigChange(current, ConfigChange{Name: d.Name, Op: ch.Op, Value: ch.Value})
	if err != nil {
		return err
	}
	if !set {
		delete(defaults, ch.Name)
		return nil
	}
	if defaults[ch.Name], _, err = synonym.parse(d, value); err != nil {
		return errcode.Newf(errcode.InvalidRequest, "invalid value %.64q for configuration %s: %w", value, ch.Name, err)
	}
	return nil
}

// TopicConfigBySynonym returns the topic config whose default is the named broker config, or nil if there is none.
func TopicConfigBySynonym(name string) (*ConfigDef, Synonym) {
	for i := range topicConfigs {
		for _, s := range topicConfigs[i].Synonyms {
			if s.Name == name {
				return &topicConfigs[i], s
			}
		}
	}
	return nil, Synonym{}
}

// parse returns the canonical text of value in the synonym's unit and in the unit of its topic config d.
func (s Synonym) parse(d *ConfigDef, value string) (own, converted string, err error) {
	if s.UnitMs == 0 {
		own, err = d.Check(value)
		return own, own, err
	}
	n, err := parseInt(value, 32, -1, maxInt32)
	if err != nil {
		return "", "", err
	}
	converted, err = d.Check(strconv.FormatInt(max(n*s.UnitMs, -1), 10)) // -1 means unlimited in every unit
	return strconv.FormatInt(n, 10), converted, err
}

// Convert converts a value of the synonym's topic config to the synonym's unit. It rounds up, so that a tool that
// writes the result back cannot shorten a retention time.
func (s Synonym) Convert(value string) string {
	ms, err := strconv.ParseInt(value, 10, 64)
	if err != nil || s.UnitMs == 0 || ms < 0 { // -1 means unlimited in every unit
		return value
	}
	units := ms / s.UnitMs
	if ms%s.UnitMs != 0 {
		units++
	}
	return strconv.FormatInt(min(units, maxInt32), 10)
}

// DefaultsAsOverrides converts broker configs to topic configs. The synonym with the highest precedence wins.
func DefaultsAsOverrides(defaults map[string]string) (map[string]string, error) {
	overrides, known := map[string]string{}, 0
	for i := range topicConfigs {
		d := &topicConfigs[i]
		for _, s := range slices.Backward(d.Synonyms) {
			value, ok := defaults[s.Name]
			if !ok {
				continue
			}
			_, converted, err := s.parse(d, value)
			if err != nil {
				return nil, fmt.Errorf("topic default %s: %w", s.Name, err)
			}
			overrides[d.Name] = converted
			known++
		}
	}
	if known != len(defaults) {
		return nil, errors.New("unknown topic default")
	}
	return overrides, nil
}
