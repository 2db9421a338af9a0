package bench

import (
	"errors"
	"testing"

	"scstore"
)

func TestOptions_RefuseARunThatWouldShowNothing(t *testing.T) {
	if err := (Options{}).CheckPlot(); err != nil {
		t.Errorf("a plot of all metrics: %v", err)
	}
	if err := (Options{Metrics: []string{"randwrite-512-qd32"}}).CheckPlot(); !errors.Is(err, scstore.ErrInvalid) {
		t.Errorf("a plot of a metric that is not drawn: %v", err)
	}
	t.Setenv("PATH", t.TempDir())
	if err := (Options{}).CheckPlot(); !errors.Is(err, scstore.ErrNotFound) {
		t.Errorf("a plot without qemu-img: %v", err)
	}
	aged := AgedOptions{Dir: ".", QEMU: true, Metrics: []string{metricIdleRead}}
	if err := aged.Validate(); !errors.Is(err, scstore.ErrNotFound) {
		t.Errorf("%s without qemu-img: %v", metricIdleRead, err)
	}
}
