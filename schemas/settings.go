package schemas

import (
	"slices"
	"strings"

	"github.com/felixlog/felix/auth"
)

const (
	modeReadOnly = "READONLY"
	modeImport   = "IMPORT"
)

// setting is an option that a subject inherits from its tenant unless it has its own.
type setting struct {
	kind                   kind
	field                  string   // in the responses to GET and DELETE
	values                 []string // the first is the default
	codeUnset, codeInvalid int
}

var (
	levelSetting = setting{
		kind: kindLevel, field: "compatibilityLevel", codeUnset: codeNoLevel, codeInvalid: codeBadLevel,
		values: []string{"BACKWARD", "BACKWARD_TRANSITIVE", "FORWARD", "FORWARD_TRANSITIVE", "FULL", "FULL_TRANSITIVE", "NONE"},
	}
	modeSetting = setting{
		kind: kindMode, field: "mode", codeUnset: codeNoMode, codeInvalid: codeBadMode,
		values: []string{"READWRITE", modeReadOnly, modeImport},
	}
)

// of returns the value in effect for the request's subject, or for the tenant if it has none.
func (s *setting) of(c *call) string {
	for _, subject := range []string{c.subject, ""} {
		if v := c.get(settingKey(s.kind, subject)); v != nil {
			return v.Setting
		}
	}
	return s.values[0]
}

func (s *setting) isInherited(c *call) bool {
	return c.subject != "" && c.get(settingKey(s.kind, c.subject)) == nil
}

func (s *setting) get(c *call) (any, error) {
	if !c.client.Grants.AllowedAnySubject(c.client.Tenant) {
		return nil, c.deny(auth.SchemaRead, "a subject")
	}
	if s.isInherited(c) && !c.flag("defaultToGlobal") {
		return nil, newError(s.codeUnset, "subject %q has no %s of its own", c.subject, s.field)
	}
	return map[string]string{s.field: s.of(c)}, nil
}

// reset deletes the value and returns the previous one.
func (s *setting) reset(c *call) (any, error) {
	if s.isInherited(c) {
		return nil, newError(codeNoSubject, "subject %q has no %s of its own", c.subject, s.field)
	}
	if err := c.checkWritable(); err != nil && s.kind != kindMode {
		return nil, err
	}
	c.delete(settingKey(s.kind, c.subject))
	return map[string]string{s.field: s.of(c)}, nil
}

func (s *setting) parse(text string) (string, error) {
	if v := strings.ToUpper(text); slices.Contains(s.values, v) {
		return v, nil
	}
	return "", newError(s.codeInvalid, "%.32q is not one of %s", text, strings.Join(s.values, ", "))
}

func (c *call) checkWritable() error {
	if modeSetting.of(c) == modeReadOnly {
		return newError(codeNotPermitted, "the mode is READONLY")
	}
	return nil
}

func putLevel(c *call) (_ any, err error) {
	var body struct {
		Level string `json:"compatibility"`
	}
	if err := c.decodeBody(&body, "alias", "normalize", "validateFields", "validateRules", "compatibilityGroup",
		"defaultMetadata", "overrideMetadata", "defaultRuleSet", "overrideRuleSet"); err != nil {
		return nil, err
	}
	if body.Level, err = levelSetting.parse(body.Level); err != nil {
		return nil, err
	}
	if !c.may(auth.SchemaManage, c.subject) && body.Level == levelSetting.of(c) {
		// KafkaJS sends this for each new subject. Storing it would exempt the subject from a stricter level later.
		return body, nil
	}
	if err := c.require(c.subject, auth.SchemaManage); err != nil {
		return nil, err
	}
	c.put(settingKey(kindLevel, c.subject), value{Setting: body.Level})
	return body, c.checkWritable()
}

func putMode(c *call) (_ any, err error) {
	var body struct {
		Mode string `json:"mode"`
	}
	if err := c.decodeBody(&body); err != nil {
		return nil, err
	}
	if body.Mode, err = modeSetting.parse(body.Mode); err != nil {
		return nil, err
	}
	scope := key(kindVersion)
	if c.subject != "" {
		scope = subjectKey(c.subject)
	}
	startsImport := body.Mode == modeImport && modeSetting.of(c) != modeImport
	if startsImport && !c.flag("force") && len(c.versions(scope, false)) > 0 {
		return nil, newError(codeNotPermitted, "schemas are already registered: add force=true to import beside them")
	}
	c.put(settingKey(kindMode, c.subject), value{Setting: body.Mode})
	return body, nil
}
