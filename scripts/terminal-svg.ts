/** Draws a terminal's screens as an SVG that is animated with CSS, which GitHub plays in a README. */

/** What a terminal has shown. Lines that start with `$ ` are commands. */
export interface Frame {
  readonly lines: readonly string[];
  /** How long the animation shows the frame. */
  readonly seconds: number;
}

/** The size of the recorded terminal. */
export const terminalSize = { columns: 100, rows: 38 };

const pixels = { row: 19, column: 8.2, margin: 16 };
const frameHeight = terminalSize.rows * pixels.row;

const escapeXml = (text: string) => text.replaceAll("&", "&amp;").replaceAll("<", "&lt;");

/** Returns CSS that moves the strip of frames up by one frame at a time. */
function animate(frames: readonly Frame[]): string {
  const startOf = (index: number) =>
    frames.slice(0, index).reduce((sum, { seconds }) => sum + seconds, 0);
  const duration = startOf(frames.length);
  const keyframes = frames.map((_, index) => {
    const percent = ((startOf(index) / duration) * 100).toFixed(2);
    return `${percent}%{transform:translateY(${-index * frameHeight}px)}`;
  });
  return `#strip{animation:play ${duration.toFixed(1)}s step-end infinite}
@keyframes play{${keyframes.join("")}}`;
}

/** Returns the SVG. Without animation, it shows the first frame. Each distinct line is stored once. */
export function renderTerminal(title: string, frames: readonly Frame[]): string {
  const { row, column, margin } = pixels;
  const width = Math.ceil(terminalSize.columns * column) + 2 * margin;
  const height = frameHeight + 2 * margin;
  const distinct = [...new Set(frames.flatMap(({ lines }) => lines))].filter(Boolean);
  const texts = distinct.map((text, id) => {
    const fill = text.startsWith("$ ") ? "#7ee787" : "#e6edf3";
    return `<text id="l${id}" fill="${fill}">${escapeXml(text)}</text>`;
  });
  const strip = frames.map(({ lines }, frame) =>
    lines
      .map((text, index) => {
        const y = Math.round(frame * frameHeight + (index + 0.75) * row);
        return text && `<use href="#l${distinct.indexOf(text)}" y="${y}"/>`;
      })
      .join(""),
  );

  return `<svg xmlns="http://www.w3.org/2000/svg" width="${width}" height="${height}"
  viewBox="0 0 ${width} ${height}" xml:space="preserve">
<title>${escapeXml(title)}</title>
<style>
text{font-family:ui-monospace,Menlo,Consolas,monospace;font-size:13.5px;white-space:pre}
${animate(frames)}
@media (prefers-reduced-motion){#strip{animation:none}}
</style>
<defs>
${texts.join("\n")}
</defs>
<rect width="100%" height="100%" rx="8" fill="#0d1117"/>
<svg aria-hidden="true"
  x="${margin}" y="${margin}" width="${width - margin}" height="${frameHeight}">
<g id="strip">
${strip.join("\n")}
</g>
</svg>
</svg>
`;
}
