package api

import (
	"cmp"
	"net/http"
	"strconv"
	"strings"

	"github.com/felixlog/felix/admin/backup"
	"github.com/felixlog/felix/auth"
	"github.com/felixlog/felix/internal/errcode"
	"github.com/felixlog/felix/internal/ids"
)

func backupRoutes() []route {
	const perm = "tenant.manage and node.manage on cluster:*"
	responses := map[int]any{http.StatusOK: binaryBody{}}
	return []route{
		{
			method: http.MethodGet, path: "/v1/backup/metadata", auth: authAnyTenant, perm: perm,
			summary: "Read all metadata, including private keys, for a backup", handle: getBackupMetadata,
			responses: responses, extraErrors: []int{http.StatusBadRequest, http.StatusServiceUnavailable},
		},
		{
			method: http.MethodGet, path: "/v1/backup/logs/{topic}/{log}", auth: authAnyTenant, perm: perm,
			summary: "Read committed records for a backup", handle: getBackupLog,
			query: []parameter{
				{name: "from", description: "First offset. The default, -1, describes the log.", schema: object{"type": "integer"}},
				{name: "limit", description: "End offset. The default, 0, is no limit.", schema: object{"type": "integer"}},
			},
			responses: responses, extraErrors: []int{http.StatusServiceUnavailable},
		},
		{
			method: http.MethodGet, path: "/v1/backup/probes", auth: authAnyTenant, perm: perm,
			summary: "Check which logs have no new records, for a backup", handle: getBackupProbes,
			query: []parameter{{
				name: "logs", description: "Up to 100 of TOPIC/LOG:END, separated by commas.", schema: object{"type": "string"},
			}},
			responses: responses, extraErrors: []int{http.StatusBadRequest},
		},
		{
			method: http.MethodGet, path: "/v1/backup/cut", auth: authAnyTenant, perm: perm,
			summary: "Read end offsets at which all transactions are whole, for a backup", handle: getBackupCut,
			responses: responses, extraErrors: []int{http.StatusBadRequest, http.StatusServiceUnavailable},
		},
	}
}

// authorizeBackup requires every cluster-wide management permission, because the signing keys grant all of them.
func (c *call) authorizeBackup() error {
	if err := c.authorizeCluster(auth.TenantManage); err != nil {
		return err
	}
	if err := c.authorizeCluster(auth.NodeManage); err != nil {
		return err
	}
	if c.server.opts.Backup == nil {
		return badRequest("this node does not provide backups: use the API of a controller")
	}
	return nil
}

func getBackupMetadata(c *call) (response, error) {
	if err := c.authorizeBackup(); err != nil {
		return response{}, err
	}
	c.server.opts.Audit.Changed(c.actor(), c.route.operationID(), "cluster:*") // a read, but it exposes the keys
	return backupResponse(c.server.opts.Backup.Metadata(c.ctx))
}

func getBackupLog(c *call) (response, error) {
	if err := c.authorizeBackup(); err != nil {
		return response{}, err
	}
	var id backup.LogID
	if err := id.UnmarshalText([]byte(c.params["topic"] + "/" + c.params["log"])); err != nil {
		return response{}, badRequest("%s", err)
	}
	from, err := strconv.ParseInt(cmp.Or(c.request.URL.Query().Get("from"), "-1"), 10, 64)
	if err != nil || ids.Offset(from) < ids.NoOffset {
		return response{}, badRequest("from must be an offset or -1")
	}
	limit, err := strconv.ParseInt(cmp.Or(c.request.URL.Query().Get("limit"), "0"), 10, 64)
	if err != nil || limit < 0 {
		return response{}, badRequest("limit must be an offset")
	}
	return backupResponse(c.server.opts.Backup.Read(c.ctx, id, ids.Offset(from), ids.Offset(limit)))
}

func getBackupProbes(c *call) (response, error) {
	if err := c.authorizeBackup(); err != nil {
		return response{}, err
	}
	logs, err := c.query("logs")
	if err != nil {
		return response{}, err
	}
	var probes []backup.Probe
	for text := range strings.FieldsFuncSeq(logs, func(r rune) bool { return r == ',' }) {
		p, err := backup.ParseProbe(text)
		if err != nil {
			return response{}, badRequest("%s", err)
		}
		if probes = append(probes, p); len(probes) > backup.MaxProbes {
			return response{}, badRequest("a request can probe at most %d logs", backup.MaxProbes)
		}
	}
	return backupResponse(backup.RunProbes(c.ctx, c.server.opts.Backup, probes))
}

func getBackupCut(c *call) (response, error) {
	if err := c.authorizeBackup(); err != nil {
		return response{}, err
	}
	return backupResponse(c.server.opts.Backup.Cut(c.ctx))
}

// backupResponse reports all failures to read as retriable, because another replica may take over.
func backupResponse(sealed []byte, err error) (response, error) {
	if err != nil && errcode.Of(err) != errcode.InvalidRequest {
		err = newError(http.StatusServiceUnavailable, codeUnavailable, "%s", errcode.ClientMessage(err))
	}
	return ok(binaryBody(sealed)), err
}
