/** Draws a terminal's screens as an SVG that is animated with CSS, which GitHub plays in a README. */

/** What a terminal has shown, with the escape sequences for its colors. */
export interface Frame {
  readonly lines: readonly string[];
  /** How long the animation shows the frame. */
  readonly seconds: number;
}

/** The size of the recorded terminal. */
export const terminalSize = { columns: 100, rows: 45 };

const pixels = { row: 19, column: 8.2, margin: 16 };
const frameHeight = terminalSize.rows * pixels.row;

const escapeXml = (text: string) => text.replaceAll("&", "&amp;").replaceAll("<", "&lt;");

/** The colors of the terminal, by their SGR parameter. */
const colors: Readonly<Record<string, string>> = {
  31: "#ff7b72",
  32: "#7ee787",
  33: "#e3b341",
  34: "#79c0ff",
  36: "#56d4dd",
  90: "#8b949e",
};
const intensities: Readonly<Record<string, string>> = {
  1: ' font-weight="bold"',
  2: ' fill-opacity=".6"',
};

/** Converts a screen's lines to SVG. As in a terminal, a color lasts beyond the end of its line. */
function toMarkup(lines: readonly string[]): string[] {
  let [fill, intensity] = ["", ""];
  const select = (parameter: string) => {
    if (["0", "39"].includes(parameter)) fill = "";
    if (["0", "22"].includes(parameter)) intensity = "";
    if (colors[parameter]) fill = ` fill="${colors[parameter]}"`;
    intensity = intensities[parameter] ?? intensity;
  };
  return lines.map((line) =>
    // biome-ignore lint/suspicious/noControlCharactersInRegex: Finding them is the purpose.
    escapeXml(line).replace(/\x1b\[([\d;]*)m|[^\x1b]+/g, (text, parameters?: string) => {
      if (parameters === undefined)
        return fill || intensity ? `<tspan${fill}${intensity}>${text}</tspan>` : text;
      parameters.split(";").forEach(select);
      return "";
    }),
  );
}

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
  const screens = frames.map(({ lines }) => toMarkup(lines));
  const distinct = [...new Set(screens.flat())].filter(Boolean);
  const texts = distinct.map((text, id) => `<text id="l${id}" fill="#e6edf3">${text}</text>`);
  const strip = screens.map((lines, frame) =>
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
