// Package textfile reads settings, keys and secrets from files as editors and shells save them.
package textfile

import (
	"bytes"
	"encoding/binary"
	"fmt"
	"io"
	"os"
	"unicode/utf16"
)

// maxBytes is far above any settings file or bundle of certificates.
const maxBytes = 4 << 20

const bom = "\ufeff"

// Read returns the contents of a file without a leading byte order mark. UTF-16 with such a mark, which Windows PowerShell
// writes, is converted to UTF-8. All else stays as it is, since a secret may be any bytes.
func Read(name string) ([]byte, error) {
	f, err := os.Open(name)
	if err != nil {
		return nil, err
	}
	defer f.Close()
	text, err := io.ReadAll(io.LimitReader(f, maxBytes+1))
	if err != nil {
		return nil, err
	}
	if len(text) > maxBytes {
		return nil, fmt.Errorf("%s is larger than %d MiB", name, maxBytes>>20)
	}
	text = bytes.TrimPrefix(fromUTF16(text), []byte(bom))
	// Concatenated PEM files each bring their mark, and a PEM reader would silently skip the block behind it.
	return bytes.ReplaceAll(text, []byte(bom+"-----BEGIN"), []byte("-----BEGIN")), nil
}

// fromUTF16 converts text that begins with a UTF-16 byte order mark and an ASCII character.
func fromUTF16(text []byte) []byte {
	if len(text) < 4 || len(text)%2 != 0 {
		return text
	}
	for _, order := range []binary.ByteOrder{binary.LittleEndian, binary.BigEndian} {
		if order.Uint16(text) != 0xfeff || order.Uint16(text[2:]) >= 0x80 {
			continue
		}
		units := make([]uint16, len(text)/2)
		for i := range units {
			units[i] = order.Uint16(text[2*i:])
		}
		return []byte(string(utf16.Decode(units)))
	}
	return text
}
