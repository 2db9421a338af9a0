package flags

import (
	"errors"
	"math"
	"math/big"
	"strings"
	"testing"

	"scstore"
	"scstore/cmd/scstore/internal/cli"
)

func TestParseSize(t *testing.T) {
	tests := []struct {
		text    string
		unit    int64
		want    int64
		rounded bool
	}{
		{"4096", 4096, 4096, false},
		{"1000", 4096, 1000, false}, // a number of bytes is meant as it is
		{"1", 1, 1, false},
		{"512b", 4096, 512, false},
		{"5k", 4096, 8192, true},
		{"20G", 4096, 20 << 30, false},
		{"20g", 4096, 20 << 30, false},
		{"20GB", 4096, 20 << 30, false},
		{"20GiB", 4096, 20 << 30, false},
		{"20 GiB", 4096, 20 << 30, false},
		{"20Gi", 4096, 20 << 30, false},
		{"20\u00a0GB ", 4096, 20 << 30, false},
		{"1.5T", 4096, 3 << 39, false},
		{"1,5T", 4096, 3 << 39, false},
		{"0,25 GiB", 4096, 1 << 28, false},
		{".5G", 4096, 1 << 29, false},
		{"1.0G", 4096, 1 << 30, false},
		{"1.1G", 1, 1181116007, true}, // 1181116006.4
		{"1.1G", 512, 1181116416, true},
		{"1.1G", 4096, 1181118464, true},
		{"0.000000000000000001k", 4096, 4096, true},
		{"7.999999999999999999E", 1, math.MaxInt64, true},
		{"9223372036854775807", 1, math.MaxInt64, false},
	}
	for _, tt := range tests {
		n, rounded, err := ParseSize(tt.text, tt.unit)
		if err != nil || n != tt.want || rounded != tt.rounded {
			t.Errorf("parseSize(%q, %d) = %d, %v, %v; want %d, %v", tt.text, tt.unit, n, rounded, err, tt.want, tt.rounded)
		}
	}
}

func TestParseSize_RefusesWhatIsNoSize(t *testing.T) {
	for _, text := range []string{
		"", " ", "0", "0G", "0.0G", "-1", "-5G", "+5G", "--5G", ".", "G", ".G", "1.", "1.G",
		"1.5", "1.5b", "1..5G", "1.5.5G", "1,500G", "1,024", "1,5", "1,5,5G", "1,000,000",
		"1e9", "1e3G", "0x1000", "NaN", "nan", "Inf", "inf", "1/3G", "1_000", "lots", "20X", "20GG", "20Gib2", "20  G", "2\n0G", "٣G",
		"8E", "16E", "9223372036854775808", "9999999999999999999E", "7.9999999999999999999E",
		strings.Repeat("1", 20), strings.Repeat("0", 1<<20) + "1G",
		"1." + strings.Repeat("0", 19) + "G", "1." + strings.Repeat("0", 1<<20) + "G",
	} {
		if n, _, err := ParseSize(text, scstore.BlockSize); !errors.Is(err, scstore.ErrInvalid) {
			t.Errorf("parseSize(%.40q) = %d, %v; want ErrInvalid", text, n, err)
		}
	}
}

func TestSize_HintsHaveTheRightSpelling(t *testing.T) {
	for text, want := range map[string]string{
		"1,500G": "write 1500G without a comma, or a fraction with a point, such as 1.5T", "lots": "write a size like 512M, 20G or 1.5T",
	} {
		_, err := Size(&cli.Env{}, "--size", text, 1)
		if hint, ok := errors.AsType[*scstore.HintError](err); !ok || hint.Hint != want {
			t.Errorf("--size %s: %v, want the hint %q", text, err, want)
		}
	}
}

func FuzzParseSize(f *testing.F) {
	for _, text := range []string{"20G", "1.1G", "9223372036854775807", "7.999999999999999999E", "-1", "1e9"} {
		f.Add(text)
	}
	f.Fuzz(func(t *testing.T, text string) {
		n, rounded, err := ParseSize(text, scstore.BlockSize)
		if err != nil {
			if !errors.Is(err, scstore.ErrInvalid) {
				t.Errorf("parseSize(%q): %v, want ErrInvalid", text, err)
			}
			return
		}
		exact, err := exactSize(text)
		if err != nil || n <= 0 {
			t.Fatalf("parseSize(%q) = %d, exactSize: %v", text, n, err)
		}
		more := new(big.Rat).Sub(new(big.Rat).SetInt64(n), exact)
		if more.Sign() < 0 || more.Cmp(big.NewRat(scstore.BlockSize, 1)) >= 0 || rounded != (more.Sign() > 0) {
			t.Errorf("parseSize(%q) = %d, %v: %v bytes more than the text says", text, n, rounded, more)
		}
	})
}
