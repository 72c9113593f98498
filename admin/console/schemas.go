package console

import (
	"cmp"
	"net/http"
	"net/url"
	"slices"
	"strconv"
	"strings"

	"github.com/twmb/franz-go/pkg/sr"

	"github.com/felixlog/felix/auth"
	"github.com/felixlog/felix/schemas/format"
)

var formatNames = map[format.Type]string{format.Avro: "Avro", format.Protobuf: "Protobuf", format.JSON: "JSON"}

func schemaScreens() []screen {
	return []screen{
		{path: "/schemas", section: "schemas", template: "schemas", load: loadSchemas},
		{path: "/schemas/subject", section: "schemas", template: "schema", load: loadSchema},
		{
			path: "/schemas/register", section: "schemas", template: "schema-register", load: loadDraft,
			actions: map[string]action{
				"check":    {command: draftCommand("check")},
				"register": {command: draftCommand("register"), run: registerSchema},
			},
		},
		{path: "/schemas/ids/{id}", section: "schemas", serve: openSchemaID},
	}
}

// schemaLink returns the page of a subject's version, or of its latest if version is 0. The subject is in the query,
// because it need not be a valid path segment.
func schemaLink(subject string, version int) string {
	query := url.Values{"name": {subject}}
	if version > 0 {
		query.Set("version", strconv.Itoa(version))
	}
	return link("schemas", "subject") + "?" + query.Encode()
}

// schemaVersion is the registry's description of a version, without its text.
type schemaVersion struct {
	Subject, GUID string
	Version, ID   int
	SchemaType    format.Type
	Deleted       bool
	Warning       string // set if the registry cannot parse the schema
}

// Format returns the name of the schema's language.
func (v schemaVersion) Format() string { return formatNames[v.SchemaType] }

type schemaRow struct {
	schemaVersion
	Error string
}

type schemaList struct {
	Rows        []schemaRow
	NextCursor  string
	MayRegister bool
}

func loadSchemas(r *request) (any, error) {
	var names []string
	if err := getFromRegistry(r.ctx, r, &names, "subjects"); err != nil {
		return nil, err
	}
	text := strings.ToLower(r.value("search"))
	names = slices.DeleteFunc(names, func(name string) bool { return !strings.Contains(strings.ToLower(name), text) })
	slices.Sort(names)
	first, _ := slices.BinarySearch(names, r.raw("cursor"))
	if first == len(names) && r.dropCursor() {
		first = 0
	}
	names = names[first:]
	list := schemaList{MayRegister: r.hasAny(auth.SchemaWrite, auth.TenantManage)}
	if len(names) > pageSize {
		names, list.NextCursor = names[:pageSize], names[pageSize]
	}
	list.Rows = make([]schemaRow, len(names))
	inParallel(names, func(i int, name string) {
		row := &list.Rows[i]
		err := getFromRegistry(r.ctx, r, &row.schemaVersion, "subjects", name, "versions", "latest")
		row.Subject, row.Error = name, messageOf(err)
	})
	return list, nil
}

// schemaPage combines several responses of the registry, which are decoded into its first fields.
type schemaPage struct {
	schemaVersion
	Schema                   string
	References               []sr.SchemaReference
	CompatibilityLevel, Mode string

	Versions    []int // those around Version, newest first
	Latest      int   // 0 if all versions are deleted
	MayRegister bool
}

func loadSchema(r *request) (any, error) {
	if r.raw("name") == "" {
		return nil, invalid("This link names no subject.")
	}
	return describeSchema(r, r.raw("name"), cmp.Or(r.value("version"), "latest"))
}

func describeSchema(r *request, subject, version string) (*schemaPage, error) {
	ctx := r.ctx
	if version != "latest" { // records can still refer to a soft-deleted version
		ctx = sr.WithParams(ctx, sr.ShowDeleted)
	}
	page := &schemaPage{MayRegister: r.grants().AllowedSubject(auth.SchemaWrite, r.tenant(), subject)}
	if err := getFromRegistry(ctx, r, page, "subjects", subject, "versions", version); err != nil {
		return nil, err
	}
	// A page stays in memory until the browser has read it, so one with a large schema counts as a transfer. The text is
	// fetched again afterwards, because any number of requests can be waiting.
	if len(page.Schema) > smallFormBytes && !r.inTransfer() {
		release, err := r.acquireTransferIn(r.console.schemaPages)
		if err != nil {
			return nil, err
		}
		r.endTransfer = release
		return describeSchema(r, subject, version)
	}
	for _, setting := range []string{"config", "mode"} {
		if err := getFromRegistry(sr.WithParams(r.ctx, sr.DefaultToGlobal), r, page, setting, subject); err != nil {
			return nil, err
		}
	}
	var versions []int
	err := getFromRegistry(r.ctx, r, &versions, "subjects", subject, "versions")
	if err != nil && statusOf(err) != http.StatusNotFound {
		return nil, err
	}
	if len(versions) > 0 {
		const neighbors = 10
		at, _ := slices.BinarySearch(versions, page.Version)
		page.Latest = versions[len(versions)-1]
		page.Versions = versions[max(0, at-neighbors):min(len(versions), at+neighbors+1)]
		slices.Reverse(page.Versions)
	}
	return page, nil
}

// Text returns the schema, prepared for display.
func (p *schemaPage) Text() payload { return newPayload([]byte(p.Schema), "", detailBytes) }

// Command returns the felixctl command that prints the version.
func (p *schemaPage) Command() string {
	return felixctl("schema", "show").arg(p.Subject).flag("version", strconv.Itoa(p.Version)).String()
}

// Command returns the felixctl command that lists the subjects.
func (schemaList) Command() string { return felixctl("schema", "ls").String() }

// openSchemaID redirects from an ID or GUID to a version that has the schema and that the user may read.
func openSchemaID(r *request) error {
	defer r.limitTime()()
	kind := "ids"
	if strings.Contains(r.path("id"), "-") {
		kind = "guids"
	}
	var v schemaVersion
	err := getFromRegistry(r.ctx, r, &v, "schemas", kind, r.path("id"))
	if err == nil {
		r.redirect(schemaLink(v.Subject, v.Version))
	}
	return err
}
