/** Draws terminal output as an SVG that is animated with CSS, which GitHub plays in a README. */

/** A line of output. Lines that start with `$ ` are commands. */
export interface RecordedLine {
  readonly text: string;
  /** When the line appeared. */
  readonly seconds: number;
}

const columns = 100;
const visibleRows = 28;
const pixels = { row: 19, column: 8.2, margin: 16 };
const pauseSeconds = { minimum: 0.03, maximum: 0.6, beforeCommand: 1, atStart: 15, atEnd: 8 };

const isCommand = (text: string) => text.startsWith("$ ");
const escapeXml = (text: string) => text.replaceAll("&", "&amp;").replaceAll("<", "&lt;");

/**
 * Wraps long lines as a terminal does, and replaces the recorded times with playback times. The
 * first frame is a full screen, because most readers see only that one.
 */
function toRows(lines: readonly RecordedLine[]): RecordedLine[] {
  let seconds = 0;
  const rows = lines.flatMap((line, index) => {
    const waited = line.seconds - (lines[index - 1] ?? line).seconds;
    const pause = Math.min(Math.max(waited, pauseSeconds.minimum), pauseSeconds.maximum);
    if (index > 0) seconds += isCommand(line.text) ? pauseSeconds.beforeCommand : pause;
    const parts = line.text.match(new RegExp(`.{1,${columns}}`, "g")) ?? [""];
    return parts.map((text) => ({ text, seconds }));
  });
  const skipped = (rows[visibleRows]?.seconds ?? 0) - pauseSeconds.atStart;
  return rows.map(({ text, seconds }, index) => ({
    text,
    seconds: index < visibleRows ? 0 : seconds - skipped,
  }));
}

/**
 * Returns CSS that moves an element whenever a row appears. Without animation, the element is at
 * its first position.
 *
 * @param offset - The element's vertical position, in rows, once `count` rows have appeared.
 */
function animate(id: string, rows: readonly RecordedLine[], offset: (count: number) => number) {
  const duration = Math.ceil((rows.at(-1)?.seconds ?? 0) + pauseSeconds.atEnd);
  const position = (count: number) => `transform:translateY(${offset(count) * pixels.row}px)`;
  // The rows of a wrapped line appear together, and so share one keyframe.
  const frames = rows.flatMap(({ seconds }, index) =>
    rows[index + 1]?.seconds === seconds
      ? []
      : `${((seconds / duration) * 100).toFixed(2)}%{${position(index + 1)}}`,
  );
  return `#${id}{${position(visibleRows)};animation:${id} ${duration}s step-end infinite}
@keyframes ${id}{${frames.join("")}}`;
}

/** Returns the SVG. All rows are drawn at once, and a moving cover hides those yet to appear. */
export function renderTerminal(title: string, lines: readonly RecordedLine[]): string {
  const rows = toRows(lines);
  const { row, column, margin } = pixels;
  const width = Math.ceil(columns * column) + 2 * margin;
  const height = visibleRows * row + 2 * margin;
  const texts = rows.map(({ text }, index) => {
    const fill = isCommand(text) ? "#7ee787" : "#e6edf3";
    return `<text y="${(index + 0.75) * row}" fill="${fill}">${escapeXml(text)}</text>`;
  });

  return `<svg xmlns="http://www.w3.org/2000/svg" width="${width}" height="${height}"
  viewBox="0 0 ${width} ${height}" xml:space="preserve">
<title>${escapeXml(title)}</title>
<style>
text{font-family:ui-monospace,Menlo,Consolas,monospace;font-size:13.5px;white-space:pre}
rect{fill:#0d1117}
${animate("scroll", rows, (count) => Math.min(0, visibleRows - count))}
${animate("cover", rows, (count) => count)}
@media (prefers-reduced-motion){#scroll,#cover{animation:none}}
</style>
<rect width="100%" height="100%" rx="8"/>
<svg aria-hidden="true"
  x="${margin}" y="${margin}" width="${width - margin}" height="${visibleRows * row}">
<g id="scroll">
${texts.join("\n")}
<rect id="cover" width="100%" height="100%"/>
</g>
</svg>
</svg>
`;
}
