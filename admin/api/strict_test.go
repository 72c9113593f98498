package api

import (
	"maps"
	"net/http"
	"regexp"
	"strings"
	"testing"
)

func TestUpstreamWritesAreRoutes(t *testing.T) {
	unknown := maps.Clone(upstreamWrites)
	for _, rt := range allRoutes() {
		delete(unknown, rt.method+" "+rt.path)
	}
	if len(unknown) > 0 {
		t.Errorf("these routes do not exist: %v", unknown)
	}
}

func TestAddedRoutesRejectUnknownFieldsAndParameters(t *testing.T) {
	r := newFixture(t)
	token := r.token(acme, permNodeManage, permOperator, permTenant)
	parameters := regexp.MustCompile(`\{\w+\}`)
	for _, rt := range apiRoutes {
		if !rt.isStrict() {
			continue
		}
		t.Run(rt.operationID(), func(t *testing.T) {
			path := parameters.ReplaceAllString(strings.Replace(rt.path, "{tenant}", acme, 1), "ns")
			if res := r.expect(400, rt.method, path, token, `{"colour":1}`); !strings.Contains(res.String(), "colour") {
				t.Errorf("an unknown field: got %s", res)
			}
			res := r.expect(400, rt.method, path+"?dryrun=true", token, `{}`)
			if !strings.Contains(res.String(), "dryrun") {
				t.Errorf("an unknown parameter: got %s", res)
			}
		})
	}
	r.expect(201, http.MethodPost, "/v1/tenants?colour=1", token, `{"tenant_id":"new","colour":1}`)
}
