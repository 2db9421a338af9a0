package userinput

import (
	"bytes"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"strings"
	"unicode/utf16"
	"unicode/utf8"

	"scstore"
)

// byteOrderMark begins the text files of some programs, in the encoding of the file.
const byteOrderMark = '\ufeff'

// File returns the content of a file of 1 to limit bytes. Errors: ErrNotFound, ErrInvalid.
func File(path string, limit int64) ([]byte, error) {
	f, err := os.Open(path)
	switch {
	case errors.Is(err, fs.ErrNotExist) && strings.HasPrefix(path, "~"):
		return nil, scstore.Hint(fmt.Errorf("file %q: %w", path, scstore.ErrNotFound), "the shell did not expand ~: separate the flag and the path with a space instead of =")
	case errors.Is(err, fs.ErrNotExist):
		return nil, scstore.Hint(fmt.Errorf("file %q: %w", path, scstore.ErrNotFound), "check the path; this command reads the file, not the host")
	case err != nil:
		return nil, fmt.Errorf("%w: %w", err, scstore.ErrInvalid)
	}
	defer func() { _ = f.Close() }() // it was only read
	b, err := io.ReadAll(io.LimitReader(f, limit+1))
	switch {
	case err != nil:
		return nil, fmt.Errorf("%w: %w", err, scstore.ErrInvalid)
	case len(b) == 0:
		return nil, fmt.Errorf("file %q is empty: %w", path, scstore.ErrInvalid)
	case int64(len(b)) > limit:
		return nil, fmt.Errorf("file %q has more than %d bytes: %w", path, limit, scstore.ErrInvalid)
	}
	return b, nil
}

// TextFile returns the content of a file like [File], as [Text].
func TextFile(path string, limit int64) (string, error) {
	b, err := File(path, limit)
	if err != nil {
		return "", err
	}
	text, err := Text(b)
	if err != nil {
		return "", fmt.Errorf("file %q: %w", path, err)
	}
	return text, nil
}

// Text returns the text in b, which is UTF-8 or UTF-16, without a byte order mark, and with
// the line ends of Linux. Everything else stays as it is. Errors: ErrInvalid.
func Text(b []byte) (string, error) {
	if order := wide(b); order != nil {
		b = fromUTF16(b, order)
	}
	b = bytes.TrimLeft(b, string(byteOrderMark))
	if at := notText(b); at >= 0 {
		return "", scstore.Hint(fmt.Errorf("it is not text in UTF-8, in line %d: %w", bytes.Count(b[:at], []byte("\n"))+1, scstore.ErrInvalid),
			"save the file as UTF-8 text")
	}
	return strings.NewReplacer("\r\n", "\n", "\r", "\n").Replace(string(b)), nil
}

// wide returns the byte order of a text in UTF-16, and nil for any other. Without a byte order
// mark, the first character has to be one of ASCII.
func wide(b []byte) binary.ByteOrder {
	if len(b) < 2 || len(b)%2 != 0 {
		return nil
	}
	for _, order := range []binary.ByteOrder{binary.LittleEndian, binary.BigEndian} {
		if first := order.Uint16(b); first == byteOrderMark || 0 < first && first < utf8.RuneSelf {
			return order
		}
	}
	return nil
}

func fromUTF16(b []byte, order binary.ByteOrder) []byte {
	units := make([]uint16, len(b)/2)
	for i := range units {
		units[i] = order.Uint16(b[2*i:])
	}
	return []byte(string(utf16.Decode(units)))
}

// notText returns the offset of the first byte that is not text in UTF-8, or -1.
func notText(b []byte) int {
	for at := 0; at < len(b); {
		r, n := utf8.DecodeRune(b[at:])
		if r == 0 || r == utf8.RuneError && n == 1 {
			return at
		}
		at += n
	}
	return -1
}
