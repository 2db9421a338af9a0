package bench

import (
	"fmt"
	"html"
	"io"
	"math"
	"slices"
	"strings"
)

// The layout of a plot, in pixels. Each ageing has a row of two panels.
const (
	panelWidth, panelHeight = 400, 170
	panelLeft, panelTop     = 70, 50 // room for the labels of the axis and for two titles
	cellWidth, cellHeight   = panelLeft + panelWidth + 20, panelTop + panelHeight + 45
	legendHeight            = 30
)

// colour returns the colour of the nth target. People who confuse red and green can tell them apart.
func colour(n int) string {
	palette := []string{"#0072b2", "#d55e00", "#009e73", "#e69f00", "#cc79a7", "#56b4e9"}
	return palette[max(n, 0)%len(palette)]
}

// WritePlot draws rate and worst wait over time for each ageing, as SVG.
func (r AgedReport) WritePlot(w io.Writer) error {
	var body strings.Builder
	for i, t := range r.Targets {
		fmt.Fprintf(&body, `<text x="%d" y="20" fill="%s" font-weight="bold">%s</text>`+"\n", panelLeft+150*i, colour(i), html.EscapeString(t.Name))
	}
	top := legendHeight
	for _, s := range situations() {
		series := slices.DeleteFunc(slices.Clone(r.Series), func(other Series) bool { return other.Metric != s.metric })
		if len(series) == 0 {
			continue
		}
		fmt.Fprintf(&body, `<text x="%d" y="%d" font-size="14" font-weight="bold">%s</text>`+"\n", panelLeft, top+20, html.EscapeString(s.words))
		rate := panel{title: "writes a second", value: func(p Point) float64 { return p.Rate }}
		wait := panel{title: "worst wait in ms", value: func(p Point) float64 { return p.Max / 1000 }, logarithmic: true}
		for i, p := range []panel{rate, wait} {
			fmt.Fprintf(&body, `<g transform="translate(%d %d)">`+"\n", i*cellWidth+panelLeft, top+panelTop)
			p.draw(&body, series, r.Targets)
			body.WriteString("</g>\n")
		}
		top += cellHeight
	}
	_, err := fmt.Fprintf(w, `<svg xmlns="http://www.w3.org/2000/svg" width="%d" height="%d" font-family="sans-serif" font-size="12">
<rect width="100%%" height="100%%" fill="white"/>
%s</svg>
`, 2*cellWidth, top, body.String())
	return err
}

// panel is one value of the points over time.
type panel struct {
	title       string
	value       func(Point) float64
	logarithmic bool // the axis begins at 1
}

func (p panel) draw(w io.Writer, series []Series, targets []Target) {
	seconds, most := 1.0, 10.0
	for _, s := range series {
		for _, point := range s.Points {
			seconds, most = max(seconds, point.Seconds), max(most, p.value(point))
		}
	}
	across, up := ticks(seconds), ticks(most)
	scale := func(v float64) float64 { return v }
	if p.logarithmic {
		scale = func(v float64) float64 { return math.Log10(max(v, 1)) }
		for up = []float64{1}; up[len(up)-1] < most; {
			up = append(up, 10*up[len(up)-1])
		}
	}
	x := func(v float64) float64 { return panelWidth * v / across[len(across)-1] }
	y := func(v float64) float64 { return panelHeight * (1 - scale(v)/scale(up[len(up)-1])) }
	fmt.Fprintf(w, `<text y="-10">%s</text>`+"\n", p.title)
	for _, v := range up {
		fmt.Fprintf(w, `<path d="M0 %.1fh%d" stroke="#ddd"/><text x="-6" y="%.1f" text-anchor="end">%.0f</text>`+"\n", y(v), panelWidth, y(v)+4, v)
	}
	for _, v := range across {
		fmt.Fprintf(w, `<text x="%.1f" y="%d" text-anchor="middle">%.4g s</text>`+"\n", x(v), panelHeight+18, v)
	}
	for _, s := range slices.Backward(series) { // scstore is drawn last, on top
		fmt.Fprintf(w, `<polyline fill="none" stroke-width="1.3" stroke="%s" points="`, colour(slices.IndexFunc(targets, func(t Target) bool { return t.Name == s.Target })))
		for _, point := range s.Points {
			if v := p.value(point); v > 0 || !p.logarithmic { // an interval without a reply has no wait
				fmt.Fprintf(w, "%.1f,%.1f ", x(point.Seconds), y(v))
			}
		}
		fmt.Fprintln(w, `"/>`)
	}
}

// ticks returns round values from 0 to at least most, which is positive.
func ticks(most float64) []float64 {
	const intervals = 5
	step := math.Pow(10, math.Floor(math.Log10(most/intervals)))
	for _, factor := range []float64{1, 2, 5, 10} {
		if factor*step*intervals >= most {
			step *= factor
			break
		}
	}
	values := []float64{0}
	for values[len(values)-1] < most {
		values = append(values, float64(len(values))*step)
	}
	return values
}
