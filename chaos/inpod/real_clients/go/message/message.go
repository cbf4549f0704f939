// Package message makes the messages of the test, and passes them to gRPC without Protocol Buffers.
package message

import (
	"bytes"
	"fmt"
	"hash/crc32"
	"strconv"
)

// The text never repeats, so bytes that change places also change a digest.
var text = func() (numbers []byte) {
	for number := range int64(600_000) {
		numbers = append(strconv.AppendInt(numbers, number, 10), ',')
	}
	return numbers
}()

// New returns the message with this position in its stream. The caller must not change it.
func New(index, size int) []byte { return text[index : index+size : index+size] }

// Digest sums up the contents, boundaries and order of messages.
type Digest struct {
	Count int
	sum   uint32
}

// Add appends a message.
func (d *Digest) Add(message []byte) {
	d.Count++
	d.sum = crc32.Update(crc32.Update(d.sum, crc32.IEEETable, message), crc32.IEEETable, []byte{'\n'})
}

func (d Digest) String() string { return fmt.Sprintf("%d/%08x", d.Count, d.sum) }

// Codec sends a []byte and receives into a *[]byte.
type Codec struct{}

func (Codec) Name() string { return "proto" }

func (Codec) Marshal(value any) ([]byte, error) { return value.([]byte), nil }

func (Codec) Unmarshal(data []byte, value any) error {
	*value.(*[]byte) = bytes.Clone(data)
	return nil
}
