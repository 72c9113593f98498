// Package tenantcmd implements the felixctl commands for a tenant and its access: tenant, namespace, user, rbac, acl,
// key, issuer, quota and usage.
package tenantcmd
