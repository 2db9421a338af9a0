package bench

import (
	"fmt"
	"html"
	"io"
	"slices"
	"strings"

	"scstore"
)

// The layout of the bars, in pixels. Each metric has a title, and a bar for each target.
const (
	barLeft, barWidth, barHeight = 130, 420, 15
	barTitleHeight               = 28
)

// CheckPlot returns an error if a run would leave WritePlot nothing to draw. Errors: ErrInvalid, ErrNotFound.
func (o Options) CheckPlot() error {
	var drawn []string
	for _, goal := range qemuGoals() {
		if slices.Contains(o.withDefaults().Metrics, goal.Metric) {
			return needQEMU("draw the rates through QEMU's client")
		}
		drawn = append(drawn, goal.Metric)
	}
	return scstore.Hint(fmt.Errorf("the plot shows none of the chosen metrics: %w", scstore.ErrInvalid),
		"choose one of %s", strings.Join(slices.Compact(drawn), ", "))
}

// WritePlot draws the rates through QEMU's client for the metrics that have a goal there, as SVG.
func (r Report) WritePlot(w io.Writer) error {
	var body strings.Builder
	var drawn []string
	top := 0
	for _, goal := range qemuGoals() {
		rows := slices.DeleteFunc(slices.Clone(r.Rows), func(row Row) bool { return row.Metric != goal.Metric || row.Tool != ToolQEMU })
		if len(rows) == 0 || slices.Contains(drawn, goal.Metric) {
			continue
		}
		drawn = append(drawn, goal.Metric)
		top += barTitleHeight
		fmt.Fprintf(&body, `<text x="10" y="%d" font-weight="bold">%s, %s</text>`+"\n", top-6, html.EscapeString(goal.Goal), rows[0].Unit)
		most := 1.0
		for _, row := range rows {
			most = max(most, row.Median)
		}
		for _, row := range rows {
			drawBar(&body, row, top, barWidth*row.Median/most)
			top += barHeight
		}
	}
	_, err := fmt.Fprintf(w, `<svg xmlns="http://www.w3.org/2000/svg" width="%d" height="%d" font-family="sans-serif" font-size="12">
<rect width="100%%" height="100%%" fill="white"/>
%s</svg>
`, barLeft+barWidth+70, top+10, body.String())
	return err
}

func drawBar(w io.Writer, row Row, top int, width float64) {
	fill, baseline := "#bbb", top+barHeight-4
	if row.Target == StoreName {
		fill = colour(0)
	}
	fmt.Fprintf(w, `<text x="%d" y="%d" text-anchor="end">%s</text>`, barLeft-6, baseline, html.EscapeString(row.Target))
	fmt.Fprintf(w, `<rect x="%d" y="%d" width="%.1f" height="%d" fill="%s"/>`, barLeft, top, width, barHeight-3, fill)
	fmt.Fprintf(w, `<text x="%.1f" y="%d">%s</text>`+"\n", barLeft+width+4, baseline, number(row.Median))
}
