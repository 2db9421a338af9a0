package flags

import (
	"errors"
	"fmt"
	"math"
	"math/big"
	"regexp"
	"strings"

	"scstore"
	"scstore/cmd/scstore/internal/cli"
)

// The number of digits allowed before and after the decimal point. They make the arithmetic
// exact, and suffice for every size that fits into 63 bits.
const (
	maxSizeDigits     = 19
	maxFractionDigits = 18
)

// sizePattern matches a number and an optional unit, a power of 1024. Only a number with a
// unit may have a fraction.
var sizePattern = regexp.MustCompile(fmt.Sprintf(
	`^([0-9]{0,%d})(\.[0-9]{1,%d})? ?(?:([kKmMgGtTpPeE])i?[bB]?|[bB])?$`, maxSizeDigits, maxFractionDigits))

// decimalComma matches a number whose comma can only be a decimal one. With three digits after
// it, the comma might as well separate thousands.
var decimalComma = regexp.MustCompile(`^[0-9]*,([0-9]{1,2}|[0-9]{4,})( ?[a-zA-Z]+)$`)

// Size parses the size in a flag, and prints a message if it rounds the size up.
func Size(e *cli.Env, flag, text string, unitBytes int64) (int64, error) {
	n, rounded, err := ParseSize(text, unitBytes)
	if err != nil {
		hint := "write a size like 512M, 20G or 1.5T"
		if strings.Contains(text, ",") {
			hint = "write " + strings.ReplaceAll(text, ",", "") + " without a comma, or a fraction with a point, such as 1.5T"
		}
		return 0, scstore.Hint(fmt.Errorf("%s %q: %w", flag, text, err), "%s", hint)
	}
	if rounded {
		e.Message("%s %s is rounded up to %d bytes, a multiple of %d", flag, text, n, unitBytes)
	}
	return n, nil
}

// ParseSize parses a size such as 20G or 1.1G. Like qemu-img's, its units are powers of
// 1024. It rounds a size with a unit up to a multiple of unitBytes, and leaves a plain
// number of bytes unchanged. Errors: ErrInvalid.
func ParseSize(text string, unitBytes int64) (n int64, rounded bool, err error) {
	exact, err := exactSize(text)
	if err != nil {
		return 0, false, fmt.Errorf("%w: %w", err, scstore.ErrInvalid)
	}
	bytes := new(big.Int).Set(exact.Num())
	if strings.ContainsAny(text, "kKmMgGtTpPeE") {
		bytes = roundUp(exact, unitBytes)
	}
	if !bytes.IsInt64() {
		return 0, false, fmt.Errorf("it is larger than %d bytes: %w", int64(math.MaxInt64), scstore.ErrInvalid)
	}
	return bytes.Int64(), exact.Cmp(new(big.Rat).SetInt(bytes)) != 0, nil
}

// exactSize returns the number of bytes in the text.
func exactSize(text string) (*big.Rat, error) {
	text = strings.TrimSpace(strings.ReplaceAll(text, "\u00a0", " ")) // a space that does not break, from a web page
	if decimalComma.MatchString(text) {
		text = strings.Replace(text, ",", ".", 1)
	}
	m := sizePattern.FindStringSubmatch(text)
	if m == nil || m[1]+m[2] == "" {
		return nil, errors.New("it is not a size")
	}
	if m[2] != "" && m[3] == "" {
		return nil, errors.New("a fraction needs a unit")
	}
	n, ok := new(big.Rat).SetString("0" + m[1] + m[2])
	if !ok {
		return nil, errors.New("it is not a size")
	}
	if m[3] != "" {
		power := strings.Index("kmgtpe", strings.ToLower(m[3])) + 1
		n.Mul(n, new(big.Rat).SetInt64(1<<(10*power)))
	}
	if n.Sign() == 0 {
		return nil, errors.New("it is zero")
	}
	return n, nil
}

// roundUp returns the smallest multiple of unitBytes that is at least n.
func roundUp(n *big.Rat, unitBytes int64) *big.Int {
	unit := big.NewInt(unitBytes)
	denominator := new(big.Int).Mul(n.Denom(), unit)
	quotient := new(big.Int).Add(n.Num(), denominator)
	quotient.Sub(quotient, big.NewInt(1)).Div(quotient, denominator)
	return quotient.Mul(quotient, unit)
}

// MaxKeysBytes limits a file with keys that a flag names.
const MaxKeysBytes = 1 << 20

// Bandwidth parses the flag --bandwidth, in bytes a second. It returns 0 if the text is empty.
func Bandwidth(e *cli.Env, text string) (int64, error) {
	if text == "" {
		return 0, nil
	}
	n, err := Size(e, "--bandwidth", text, 1)
	if err == nil && n == 0 {
		err = scstore.Hint(fmt.Errorf("--bandwidth %q: %w", text, scstore.ErrInvalid),
			"write a rate in bytes per second, such as 10M, or omit the flag for no limit")
	}
	return n, err
}
