// Package floor is a minimal server for Kafka producers. It reads each produce request, appends it to one file and
// responds. Its CPU time is a reference for the cost of those steps in Go, with a goroutine for each connection.
//
// It validates nothing, keeps no offsets and never syncs. Every topic exists, and cannot be read.
package floor

import (
	"bufio"
	"crypto/sha256"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"net"
	"os"
	"slices"

	"github.com/twmb/franz-go/pkg/kbin"
	"github.com/twmb/franz-go/pkg/kmsg"
)

const (
	// Partitions is the number of partitions of every topic.
	Partitions = 10

	maxRequestBytes = 16 << 20
	produceVersion  = 13
	noTags          = 0
)

var errTooLarge = errors.New("request too large")

// Serve appends the produce requests that arrive on l to file, until l is closed. l must be a TCP listener.
func Serve(l net.Listener, file *os.File) error {
	s := server{l.Addr().(*net.TCPAddr), file}
	for {
		conn, err := l.Accept()
		if err != nil {
			return err
		}
		go func() {
			if err := errors.Join(s.serve(conn), conn.Close()); !errors.Is(err, io.EOF) {
				fmt.Fprintln(os.Stderr, "ERROR", err)
			}
		}()
	}
}

type server struct {
	addr *net.TCPAddr
	file *os.File
}

func (s server) serve(conn net.Conn) error {
	in := bufio.NewReaderSize(conn, 16<<10) // one read returns a whole request of the benchmark
	var request, response []byte
	for {
		prefix, err := in.Peek(4)
		if err != nil {
			return err
		}
		size := 4 + int(binary.BigEndian.Uint32(prefix))
		if size > maxRequestBytes {
			return errTooLarge
		}
		request = slices.Grow(request[:0], size)[:size]
		if _, err := io.ReadFull(in, request); err != nil {
			return err
		}
		if response, err = s.handle(response[:0], request); err != nil {
			return err
		}
		if _, err := conn.Write(response); err != nil {
			return err
		}
	}
}

// handle appends the response to dst. Both frames include their size.
func (s server) handle(dst, frame []byte) (_ []byte, err error) {
	r := kbin.Reader{Src: frame[4:]}
	key, version := kmsg.Key(r.Int16()), r.Int16()
	dst = kbin.AppendInt32(kbin.AppendInt32(dst, 0), r.Int32())
	r.Span(max(int(r.Int16()), 0)) // the client ID
	// Headers have tagged fields, except in the old version of Metadata that tests for readiness.
	if key != kmsg.Metadata || (&kmsg.MetadataRequest{Version: version}).IsFlexible() {
		if skipTags(&r); key != kmsg.ApiVersions {
			dst = append(dst, noTags)
		}
	}
	switch key {
	case kmsg.Produce:
		_, err = s.file.Write(frame)
		dst = acknowledge(dst, &r)
	case kmsg.Metadata:
		req := kmsg.MetadataRequest{Version: version}
		err = req.ReadFrom(r.Src)
		dst = s.metadata(&req).AppendTo(dst)
	case kmsg.InitProducerID:
		dst = (&kmsg.InitProducerIDResponse{Version: version}).AppendTo(dst)
	case kmsg.ApiVersions:
		dst = apiVersions(version).AppendTo(dst)
	default:
		err = fmt.Errorf("unsupported request %s", key.Name())
	}
	binary.BigEndian.PutUint32(dst, uint32(len(dst)-4))
	return dst, errors.Join(err, r.Complete())
}

func skipTags(r *kbin.Reader) {
	for n := r.Uvarint(); n > 0 && r.Ok(); n-- {
		r.Uvarint()
		r.Span(int(r.Uvarint()))
	}
}

// acknowledge appends the response to a request of produceVersion. Unlike kmsg, it allocates nothing.
func acknowledge(dst []byte, r *kbin.Reader) []byte {
	r.CompactNullableBytes() // the transactional ID
	r.Span(2 + 4)            // acks and the timeout
	topics := int(r.CompactArrayLen())
	dst = kbin.AppendCompactArrayLen(dst, topics)
	for range topics {
		dst = append(dst, r.Span(16)...) // the topic ID
		partitions := int(r.CompactArrayLen())
		dst = kbin.AppendCompactArrayLen(dst, partitions)
		for range partitions {
			dst = kbin.AppendInt16(kbin.AppendInt32(dst, r.Int32()), 0)                     // the partition, and no error
			dst = kbin.AppendInt64(kbin.AppendInt64(kbin.AppendInt64(dst, 0), -1), 0)       // offset, append time, log start
			dst = kbin.AppendCompactNullableString(kbin.AppendCompactArrayLen(dst, 0), nil) // no record errors or message
			dst = append(dst, noTags)
			r.CompactNullableBytes() // the records
			skipTags(r)
		}
		skipTags(r)
		dst = append(dst, noTags)
	}
	return append(kbin.AppendInt32(dst, 0), noTags) // no throttling
}

func (s server) metadata(req *kmsg.MetadataRequest) kmsg.Response {
	resp := kmsg.NewPtrMetadataResponse()
	resp.Version = req.Version
	resp.Brokers = []kmsg.MetadataResponseBroker{{Host: s.addr.IP.String(), Port: int32(s.addr.Port)}}
	for _, t := range req.Topics {
		if t.Topic == nil {
			continue
		}
		hash := sha256.Sum256([]byte(*t.Topic))
		topic := kmsg.MetadataResponseTopic{Topic: t.Topic, TopicID: [16]byte(hash[:])}
		for p := range int32(Partitions) {
			topic.Partitions = append(topic.Partitions, kmsg.MetadataResponseTopicPartition{Partition: p})
		}
		resp.Topics = append(resp.Topics, topic)
	}
	return resp
}

func apiVersions(version int16) kmsg.Response {
	resp := kmsg.NewPtrApiVersionsResponse()
	resp.Version = version
	resp.ApiKeys = []kmsg.ApiVersionsResponseApiKey{{ApiKey: kmsg.Produce.Int16(), MaxVersion: produceVersion}}
	for _, key := range []kmsg.Key{kmsg.Metadata, kmsg.ApiVersions, kmsg.InitProducerID} {
		resp.ApiKeys = append(resp.ApiKeys,
			kmsg.ApiVersionsResponseApiKey{ApiKey: key.Int16(), MaxVersion: key.Request().MaxVersion()})
	}
	return resp
}
