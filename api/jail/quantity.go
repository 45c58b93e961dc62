package jail

import (
	"fmt"
	"math"
	"strconv"
	"strings"
	"time"
)

// CPU is a decimal number of cores: "2", "0.5".
type CPU string

// The range of a CPU value, in cores. The maximum is more than any machine has.
const (
	minCores = 0.01
	maxCores = 65536
)

// Percent parses the value, and returns it as a percentage of one core: "0.5" is 50. A valid result is at least 1.
func (c CPU) Percent() (int64, error) {
	if !only(string(c), digits+".eE+-") {
		return 0, fmt.Errorf("is not a decimal number of cores, such as 2 or 0.5")
	}

	cores, err := strconv.ParseFloat(string(c), 64)
	switch {
	case octal(strings.TrimPrefix(string(c), "+")):
		return 0, fmt.Errorf("must not have a leading zero")
	case err != nil || math.IsInf(cores, 0) || math.IsNaN(cores):
		return 0, fmt.Errorf("is not a decimal number of cores, such as 2 or 0.5")
	case cores < minCores:
		return 0, fmt.Errorf("must be at least %v cores", minCores)
	case cores > maxCores:
		return 0, fmt.Errorf("must be at most %v cores", maxCores)
	}

	return int64(math.Round(cores * 100)), nil
}

// Number tells the document decoder to accept an unquoted number as well as a string.
func (CPU) Number() {}

// Memory is a number of bytes with an optional suffix K, M, G or T, such as "512M". The suffix may be upper or lower
// case, and always means a power of 1024. The Kubernetes notation "512Mi" means the same.
type Memory string

// Bytes parses the value, and returns the number of bytes. A valid result is at least 1.
func (m Memory) Bytes() (int64, error) {
	number := string(m)
	unit := int64(1)
	if short := strings.TrimSuffix(number, "i"); short != "" {
		last := len(short) - 1
		if i := strings.IndexByte("KMGTkmgt", short[last]); i >= 0 {
			number = short[:last]
			unit = 1 << (10 * (i%4 + 1))
		}
	}

	if number == "" || !only(number, digits) {
		return 0, fmt.Errorf("is not a whole number with an optional K, M, G or T, such as 512M")
	}

	n, err := strconv.ParseInt(number, 10, 64)
	switch {
	case octal(number):
		return 0, fmt.Errorf("must not have a leading zero")
	case err != nil || n > math.MaxInt64/unit:
		return 0, fmt.Errorf("is too large")
	case n == 0:
		return 0, fmt.Errorf("must be greater than 0")
	}

	return n * unit, nil
}

// MemoryOf formats a number of bytes in the largest unit that needs no rounding, such as 8G. It returns "" if bytes is
// zero or negative.
func MemoryOf(bytes int64) Memory {
	if bytes <= 0 {
		return ""
	}

	units := []string{"", "K", "M", "G", "T"}
	for len(units) > 1 && bytes%1024 == 0 {
		bytes /= 1024
		units = units[1:]
	}

	return Memory(strconv.FormatInt(bytes, 10) + units[0])
}

// Number tells the document decoder to accept an unquoted number as well as a string.
func (Memory) Number() {}

// octal reports whether a number has a leading zero, which some parsers interpret as octal.
func octal(number string) bool {
	return len(number) > 1 && number[0] == '0' && only(number[1:2], digits)
}

// Period is a duration such as "30s" or "1m30s".
type Period string

// The default and the maximum of a Period.
const (
	defaultPeriod = 10 * time.Second
	maxPeriod     = time.Hour
)

// Duration parses the period. An empty Period means 10 seconds.
func (p Period) Duration() (time.Duration, error) {
	if p == "" {
		return defaultPeriod, nil
	}

	d, err := time.ParseDuration(string(p))
	if err != nil || d > maxPeriod || !only(string(p), digits+"hms") {
		return 0, fmt.Errorf("must be a duration from 0s to 1h, such as 30s")
	}

	return d, nil
}

// Number tells the document decoder to accept an unquoted number. Validation can then report that the unit is missing,
// instead of a wrong type.
func (Period) Number() {}
