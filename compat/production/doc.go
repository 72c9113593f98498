// Package production runs the commands of docs/guides/production.md as an unprivileged user, with each host in its own
// network namespace. It requires Linux, iproute2, kcat, Java, and either root or user namespaces.
//
// It also follows the Keycloak steps of docs/guides/single-sign-on.md with a real Keycloak.
package production
