package recordbatch

import "testing"

func FuzzDecodedSizeHint(f *testing.F) {
	for codec := CodecGzip; codec.Known(); codec++ {
		src, err := Compress(nil, codec, make([]byte, 300<<10))
		if err != nil {
			f.Fatal(err)
		}
		f.Add(src)
	}
	f.Fuzz(func(t *testing.T, data []byte) {
		for codec := CodecGzip; codec.Known(); codec++ {
			DecodedSizeHint(codec, data) // must not panic
			src, err := Compress(nil, codec, data)
			if hint := DecodedSizeHint(codec, src); err != nil || hint < int64(len(data)) {
				t.Errorf("%v: hint %d for %d bytes, error %v", codec, hint, len(data), err)
			}
		}
	})
}
