// Package postgres tests the Postgres metadata store against a real PostgreSQL server, on its own and in a cluster.
package postgres
