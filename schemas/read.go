package schemas

import (
	"cmp"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/felixlog/felix/auth"
	"github.com/felixlog/felix/schemas/format"
)

// maxListBytes limits the schemas in one response.
const maxListBytes = 24 << 20

type subjectVersion struct {
	Subject string `json:"subject"`
	Version int32  `json:"version"`
}

func (v version) name() subjectVersion { return subjectVersion{v.subject(), v.number()} }

// versionInfo is the API's form of a version with its schema.
type versionInfo struct {
	subjectVersion
	ID         int32       `json:"id"`
	GUID       string      `json:"guid"`
	Type       format.Type `json:"schemaType"`
	References []reference `json:"references,omitempty"`
	Schema     string      `json:"schema"`
	Deleted    bool        `json:"deleted,omitempty"`

	// The other fields are not part of Confluent's API.
	Warning            string      `json:"warning,omitempty"`
	Archived           bool        `json:"archived,omitempty"`
	OriginalReferences []reference `json:"originalReferences,omitempty"`
	// Own means that the client has stored the version. It is reported only with the parameter archived.
	Own bool `json:"own,omitempty"`
}

func (c *call) newVersionInfo(v version, s *schema) versionInfo {
	info := versionInfo{
		subjectVersion: v.name(), ID: v.ID, GUID: s.guid(), Type: s.Type, References: s.References, Schema: s.Text,
		Deleted: v.Deleted, Archived: v.Archived, OriginalReferences: s.OriginalReferences,
		Own: c.flag("archived") && v.User == c.client.Owner().User,
	}
	if reason := c.currentParseError(s); reason != "" {
		info.Warning = "Felix cannot parse this schema: " + c.explain(s, reason)
	}
	return info
}

// currentParseError returns why s cannot be parsed, or "". A reference that its import lacked may exist by now.
func (c *call) currentParseError(s *schema) string {
	if s.ParseError == "" || len(s.References) == 0 || c.reparseTime > maxScanTime {
		return s.ParseError
	}
	start := time.Now()
	_, err := c.parseStored(s)
	c.reparseTime += time.Since(start)
	switch {
	case err == nil:
		return ""
	case isUnparsable(err):
		return err.Error()
	}
	return s.ParseError
}

// describe returns a stored version in the requested format.
func (c *call) describe(v version) (any, error) {
	s, err := c.schemaOf(v)
	if err != nil {
		return nil, err
	}
	info := c.newVersionInfo(v, s)
	if s.Type == format.Protobuf && c.query.Get("format") == "serialized" {
		parsed, err := c.parseStored(s)
		if isUnparsable(err) {
			return nil, newError(codeBadSchema, "Felix cannot parse this schema: %s", c.explain(s, err.Error()))
		} else if err != nil {
			return nil, err
		}
		info.Schema = parsed.Serialized()
		if s.hasVersion1Digests() {
			// Existing records may count the entry messages of this text, so keep the positions that 0.1.0 returned.
			sources, _ := c.resolve(s, anySubject) // parseStored has resolved them
			info.Schema = cmp.Or(format.SerializeVersion1(s.Text, sources), info.Schema)
		}
	}
	return info, nil
}

func onlyText(get func(*call) (any, error)) func(*call) (any, error) {
	return func(c *call) (any, error) {
		result, err := get(c)
		info, _ := result.(versionInfo)
		return []byte(info.Schema), err
	}
}

// findReadable returns a version that the client may read and that has one of the schemas. It prefers a live one.
func (c *call) findReadable(schemas ...key) (version, error) {
	exists := false
	for _, withDeleted := range []bool{false, true} {
		for _, k := range schemas {
			for v := range c.uses(k.number(), withDeleted) {
				if c.may(auth.SchemaRead, v.subject()) {
					return v, nil
				}
				exists = true
			}
		}
	}
	if exists {
		return version{}, c.deny(auth.SchemaRead, "a subject of schema "+c.id)
	}
	return version{}, newError(codeNoSchema, "Schema %.64s not found", c.id)
}

func (c *call) findID() (version, error) {
	if strings.HasPrefix(c.query.Get("subject"), ":.") { // that context's ID would stand for another schema
		return version{}, errContext
	}
	id, err := strconv.ParseInt(c.id, 10, 32)
	if err != nil {
		return c.findReadable()
	}
	return c.findReadable(schemaKey(int32(id)))
}

func getByID(c *call) (any, error) {
	v, err := c.findID()
	if err != nil {
		return nil, err
	}
	return c.describe(v)
}

func getByGUID(c *call) (any, error) {
	var schemas []key
	if !strings.Contains(c.id, "\x00") { // it would extend the search term into a key
		schemas = slices.Collect(c.search(byGUID(strings.ToLower(c.id))))
	}
	v, err := c.findReadable(schemas...)
	if err != nil {
		return nil, err
	}
	return c.describe(v)
}

func (c *call) readable(list []version) []version {
	return slices.DeleteFunc(list, func(v version) bool { return !c.may(auth.SchemaRead, v.subject()) })
}

func (c *call) versionsOfID() ([]version, error) {
	v, err := c.findID()
	if err != nil {
		return nil, err
	}
	return c.readable(slices.Collect(c.uses(v.ID, c.flag("deleted")))), nil
}

func listSubjectsOfID(c *call) (any, error) {
	list, err := c.versionsOfID()
	return page(c, slices.Compact(mapped(list, version.subject))), err
}

func listVersionsOfID(c *call) (any, error) {
	list, err := c.versionsOfID()
	return page(c, mapped(list, version.name)), err
}

// allVersions returns the readable versions of the subjects with the requested prefix.
func (c *call) allVersions(withDeleted bool) ([]version, error) {
	if err := c.worker.acquire(c.ctx); err != nil {
		return nil, err
	}
	prefix := strings.TrimPrefix(c.query.Get("subjectPrefix"), allContexts)
	return c.readable(c.listedVersions(key(kindVersion)+key(prefix), withDeleted)), nil
}

// listedVersions is like versions, but counts archived versions as soft-deleted if the request asks for them.
func (c *call) listedVersions(prefix key, withDeleted bool) []version {
	if withDeleted && c.flag("archived") {
		return c.storedVersions(prefix)
	}
	return c.versions(prefix, withDeleted)
}

func listSubjects(c *call) (any, error) {
	list, err := c.allVersions(c.flag("deleted") || c.flag("deletedOnly"))
	subjects := slices.Compact(mapped(list, version.subject))
	if c.flag("deletedOnly") {
		subjects = slices.DeleteFunc(subjects, func(s string) bool { return len(c.versions(subjectKey(s), false)) > 0 })
	}
	return page(c, subjects), err
}

func listSchemas(c *call) (any, error) {
	list, err := c.allVersions(c.flag("deleted"))
	if c.flag("latestOnly") {
		slices.Reverse(list)
		list = slices.CompactFunc(list, func(a, b version) bool { return a.subject() == b.subject() })
		slices.Reverse(list)
	}
	out, size := []versionInfo{}, int64(0)
	for _, v := range page(c, list) {
		s, err := c.schemaOf(v)
		if err != nil {
			return nil, err
		}
		if size += memoryOf(v.key, &value{Schema: s}); size > maxListBytes {
			return nil, newError(codeTooLarge, "the list is too large: use offset, and a limit of at most %d", len(out))
		}
		out = append(out, c.newVersionInfo(v, s))
	}
	return out, err
}

// findSubject returns the versions of the request's subject, or an error if there are none.
func (c *call) findSubject(withDeleted bool) ([]version, error) {
	list := c.listedVersions(subjectKey(c.subject), withDeleted)
	if len(list) == 0 {
		return nil, errNoSubject(c.subject)
	}
	return list, nil
}

func listVersions(c *call) (any, error) {
	list, err := c.findSubject(c.flag("deleted") || c.flag("deletedOnly"))
	if c.flag("deletedOnly") {
		list = slices.DeleteFunc(list, func(v version) bool { return !v.Deleted })
	}
	return page(c, mapped(list, version.number)), err
}

func (c *call) wantsLatest() bool { return c.version == "latest" || c.version == "-1" }

// findVersion returns the version in the request's path.
func (c *call) findVersion(withDeleted bool) (version, error) {
	n, err := strconv.ParseInt(c.version, 10, 32)
	if !c.wantsLatest() && (err != nil || n < 1) {
		return version{}, newError(codeBadVersion, `version %.32q is neither a positive number nor "latest"`, c.version)
	}
	// Not every client asks for soft-deleted versions when it resolves a reference.
	k := versionKey(c.subject, int32(n))
	if v := c.get(k); v != nil && v.Archived {
		return version{k, v}, nil
	}
	list, err := c.findSubject(withDeleted)
	if err != nil {
		return version{}, err
	}
	for _, v := range slices.Backward(list) {
		if c.wantsLatest() || v.number() == int32(n) {
			return v, nil
		}
	}
	return version{}, newError(codeNoVersion, "Version %d not found.", n)
}

func getVersion(c *call) (any, error) {
	v, err := c.findVersion(c.flag("deleted"))
	if err != nil {
		return nil, err
	}
	return c.describe(v)
}

func listReferrers(c *call) (any, error) {
	v, err := c.findVersion(!c.wantsLatest())
	if err != nil {
		return nil, err
	}
	var referrers []int32
	for k := range c.search(byReference(v.key)) {
		if len(c.readable(slices.Collect(c.uses(k.number(), false)))) > 0 {
			referrers = append(referrers, k.number())
		}
	}
	return page(c, referrers), nil
}
