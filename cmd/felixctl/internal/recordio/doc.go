// Package recordio holds the code shared by the commands that write records (produce and pub) and read them (consume
// and sub): input parsing, output formats, log positions, acknowledgement tracking and outage warnings.
package recordio
