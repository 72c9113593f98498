package api

import (
	"net/http"

	"github.com/felixlog/felix/admin/api/apitypes"
	"github.com/felixlog/felix/internal/schemaid"
	"github.com/felixlog/felix/metadata"
)

func schemaValidationRoutes() []route {
	return []route{{
		method: http.MethodGet, path: "/v1/tenants/{tenant}/namespaces/{namespace}/streams/{stream}/schema-rejections",
		auth: authPathTenant, perm: "stream.manage on the stream",
		summary: "Count the writes that a stream has rejected because of their schema IDs", handle: getSchemaRejections,
		query:       []parameter{visibleParameter},
		responses:   map[int]any{http.StatusOK: apitypes.SchemaRejections{}},
		extraErrors: []int{http.StatusNotFound},
	}}
}

func getSchemaRejections(c *call) (response, error) {
	t, err := visibleStream(c)
	if err != nil {
		return response{}, err
	}
	if c.server.opts.SchemaRejections == nil {
		return ok(apitypes.SchemaRejections{}), nil
	}
	return ok(c.server.opts.SchemaRejections(c.ctx, t.ID)), nil
}

// schemaValidationOf returns nil if t validates nothing.
func schemaValidationOf(t *metadata.Topic) *apitypes.SchemaValidation {
	if !t.Config.ValidatesSchemas() {
		return nil
	}
	subjects := func(part schemaid.Part) *apitypes.SchemaSubjects {
		if !t.Config.Schemas[part].Enabled {
			return nil
		}
		return new(apitypes.SchemaSubjects(t.SchemaSubjects(part)))
	}
	return &apitypes.SchemaValidation{Key: subjects(schemaid.Key), Value: subjects(schemaid.Value)}
}

// checkRegistry rejects topic configs that need the schema registry, if that is off.
func (c *call) checkRegistry(configs map[string]string) error {
	if !c.server.opts.SchemaRegistryOff {
		return nil
	}
	return c.image.CheckWithoutRegistry(configs)
}
