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
)

var errMalformed = errors.New("malformed request")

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
			return errMalformed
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
func (s server) handle(dst, frame []byte) ([]byte, error) {
	r := kbin.Reader{Src: frame[4:]}
	req, version, correlationID := kmsg.RequestForKey(r.Int16()), r.Int16(), r.Int32()
	if r.UnsafeNullableString(); req == nil { // the client ID
		return nil, errMalformed
	}
	if req.SetVersion(version); req.IsFlexible() {
		kmsg.SkipTags(&r)
	}
	if err := errors.Join(r.Complete(), req.ReadFrom(r.Src)); err != nil {
		return nil, err
	}
	var resp kmsg.Response
	switch req := req.(type) {
	case *kmsg.ProduceRequest:
		if _, err := s.file.Write(frame); err != nil {
			return nil, err
		}
		resp = acknowledge(req)
	case *kmsg.MetadataRequest:
		resp = s.metadata(req)
	case *kmsg.InitProducerIDRequest:
		resp = &kmsg.InitProducerIDResponse{}
	case *kmsg.ApiVersionsRequest:
		resp = apiVersions()
	default:
		return nil, fmt.Errorf("unsupported request %s", kmsg.NameForKey(req.Key()))
	}
	resp.SetVersion(version)
	dst = kbin.AppendInt32(kbin.AppendInt32(dst, 0), correlationID)
	if resp.IsFlexible() && resp.Key() != kmsg.ApiVersions.Int16() {
		dst = append(dst, 0) // no tagged fields
	}
	dst = resp.AppendTo(dst)
	binary.BigEndian.PutUint32(dst, uint32(len(dst)-4))
	return dst, nil
}

func acknowledge(req *kmsg.ProduceRequest) kmsg.Response {
	resp := kmsg.NewPtrProduceResponse()
	for _, t := range req.Topics {
		topic := kmsg.ProduceResponseTopic{Topic: t.Topic, TopicID: t.TopicID}
		for _, p := range t.Partitions {
			partition := kmsg.NewProduceResponseTopicPartition()
			partition.Partition = p.Partition
			topic.Partitions = append(topic.Partitions, partition)
		}
		resp.Topics = append(resp.Topics, topic)
	}
	return resp
}

func (s server) metadata(req *kmsg.MetadataRequest) kmsg.Response {
	resp := kmsg.NewPtrMetadataResponse()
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

func apiVersions() kmsg.Response {
	resp := kmsg.NewPtrApiVersionsResponse()
	for _, key := range []kmsg.Key{kmsg.Produce, kmsg.Metadata, kmsg.ApiVersions, kmsg.InitProducerID} {
		resp.ApiKeys = append(resp.ApiKeys,
			kmsg.ApiVersionsResponseApiKey{ApiKey: key.Int16(), MaxVersion: key.Request().MaxVersion()})
	}
	return resp
}
