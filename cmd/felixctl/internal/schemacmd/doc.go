// Package schemacmd implements "felixctl schema". It uses only Confluent's API, so it works with other registries too.
package schemacmd
