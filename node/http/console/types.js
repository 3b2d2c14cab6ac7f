// The types of states and messages, as `GET /actors` describes them, and their names in Rust and in Python.

/** @typedef {{name: string, offset: number, ty: Type, default_value?: any}} Field */
/** @typedef {{name: string, fields: Field[]}} Named A struct, or a variant of an enum. */
/** @typedef {{name: string, variants: Named[]}} Enum */
/** @typedef {string | {Array: [Type, number]} | {Struct: Named & {size: number}} | {Enum: Enum}} Type */
/** @typedef {"rust" | "python"} Language */

/** @type {Record<string, string>} */
const PYTHON_NAMES = {
  Bool: "bool",
  I64: "int",
  F64: "float",
  F32: "float (f32)",
  ActorId: "ActorId",
  Uuid: "UUID",
  Decimal: "Decimal",
  Timestamp: "datetime",
  Date: "date",
  Duration: "timedelta",
};

/**
 * Classifies a type, like `Type::shape` in Rust. A scalar or an `ActorId` is its own shape, and a user-defined type is
 * a `Struct` or an `Enum`.
 * @param {Type} type
 * @returns {string}
 */
export function shapeOf(type) {
  if (typeof type === "string") return type;
  if ("Array" in type) return "Array";
  if ("Enum" in type) return type.Enum.name.startsWith("Option<") ? "Option" : "Enum";
  const { name, fields } = type.Struct;
  if (name.startsWith("(")) return "Tuple";
  // No user-defined struct has a field with this name.
  if (fields[0]?.name === "0" && /^(Timestamp|Duration|Date|Decimal)$/.test(name)) return name;
  if (name === "String" && grows(type)) return "Text";
  if (name.startsWith("List<")) return "Ring";
  if (name.startsWith("Dict<")) return "Map";
  return /^(Text|Uuid|Ring|Map|Set)</.exec(name)?.[1] ?? "Struct";
}

/**
 * Returns whether a type is a text or a collection without a capacity. Its first field is then an empty array.
 * @param {Type} type
 */
function grows(type) {
  const first = fieldsOf(type)[0]?.ty ?? "";
  return typeof first !== "string" && "Array" in first && first.Array[1] === 0;
}

/**
 * Returns whether a type is or contains a collection without a capacity.
 * @param {Type} type
 * @returns {boolean}
 */
export function hasGrowingCollection(type) {
  if (grows(type)) return shapeOf(type) !== "Text";
  if (typeof type !== "string" && "Array" in type) return hasGrowingCollection(type.Array[0]);
  const fields = [...fieldsOf(type), ...variantsOf(type).flatMap(({ fields }) => fields)];
  return fields.some(({ ty }) => hasGrowingCollection(ty));
}

/**
 * Returns the fields of a struct or a tuple. Other types have none.
 * @param {Type} type
 */
export function fieldsOf(type) {
  return typeof type !== "string" && "Struct" in type ? type.Struct.fields : [];
}

/**
 * Returns the variants of an enum. Other types have none.
 * @param {Type} type
 */
export function variantsOf(type) {
  return typeof type !== "string" && "Enum" in type ? type.Enum.variants : [];
}

/**
 * Returns the type that a variant such as `Some(x)` holds without a field name.
 * @param {Named} variant
 */
export function heldBy({ fields }) {
  return fields.length === 1 && fields[0].name === "0" ? fields[0].ty : undefined;
}

/**
 * Returns the capacity of an array or a collection, and the types of its items. A map has two: keys and values.
 * @param {Type} type
 */
export function itemsOf(type) {
  const parts = [type, ...fieldsOf(type).map(({ ty }) => ty)];
  const arrays = parts.flatMap((part) => (typeof part !== "string" && "Array" in part ? [part.Array] : []));
  return { items: arrays.map(([item]) => item), capacity: arrays[0][1] };
}

/**
 * Returns what an `Option` holds if JSON writes `Some(x)` as x. It does unless x can be null too.
 * @param {Type} type
 */
export function bareSome(type) {
  const held = shapeOf(type) === "Option" ? heldBy(variantsOf(type)[1]) : undefined;
  return held && !["ActorId", "Option"].includes(shapeOf(held)) ? held : undefined;
}

/**
 * Returns whether a map is an object in JSON. Otherwise it is an array of pairs.
 * @param {Type} map
 */
export function hasNamedKeys(map) {
  return !["ActorId", "Array", "Tuple", "Struct", "Option"].includes(shapeOf(itemsOf(map).items[0]));
}

/**
 * Makes the type of a JSON object or array with these parts.
 * @param {Field[]} fields
 * @returns {Type}
 */
function structOf(fields) {
  return { Struct: { name: "", size: 0, fields } };
}

/**
 * Returns the type of one part of a value in JSON. Returns nothing for a part that the type lacks, as after a deploy.
 * @param {Type | undefined} type
 * @param {string} name The key in an object, or the index in an array.
 * @returns {Type | undefined}
 */
export function partOf(type, name) {
  if (!type) return undefined;
  const shape = shapeOf(type);
  if (["Array", "Ring", "Set"].includes(shape)) return itemsOf(type).items[0];
  if (shape === "Map") {
    const { items } = itemsOf(type);
    return hasNamedKeys(type) ? items[1] : structOf(items.map((ty, i) => ({ name: String(i), offset: 0, ty })));
  }
  if (shape === "Tuple") return fieldsOf(type)[Number(name)]?.ty;
  if (bareSome(type)) return partOf(bareSome(type), name);
  const variant = variantsOf(type).find((variant) => variant.name === name);
  if (variant) return heldBy(variant) ?? structOf(variant.fields);
  return fieldsOf(type).find((field) => field.name === name)?.ty;
}

/**
 * Names a type as its author does, with its capacity.
 * @param {Type} type
 * @param {Language} language
 */
export function typeName(type, language) {
  if (language !== "python") return rustName(type);
  const shape = shapeOf(type);
  if (grows(type)) return pythonName(type);
  if (shape === "Text") return `str, up to ${itemsOf(type).capacity} bytes`;
  if (shape === "Array") return `${pythonName(type)}, ${itemsOf(type).capacity} items`;
  if (["Ring", "Map", "Set"].includes(shape)) return `${pythonName(type)}, up to ${itemsOf(type).capacity} items`;
  return pythonName(type);
}

/**
 * @param {Type} type
 * @returns {string}
 */
function rustName(type) {
  if (typeof type === "string") return type === "ActorId" ? type : type.toLowerCase();
  if ("Array" in type) return `[${rustName(type.Array[0])}; ${type.Array[1]}]`;
  return shapeOf(type) === "Uuid" ? "Uuid" : ("Enum" in type ? type.Enum : type.Struct).name;
}

/**
 * @param {Type} type
 * @returns {string}
 */
function pythonName(type) {
  const shape = shapeOf(type);
  /** @type {(name: string, parts: Type[]) => string} */
  const generic = (name, parts) => `${name}[${parts.map(pythonName).join(", ")}]`;
  if (shape in PYTHON_NAMES) return PYTHON_NAMES[shape];
  if (typeof type === "string") return `int (${rustName(type)})`;
  if (shape === "Text") return "str";
  if (shape === "Array" || shape === "Ring") return generic("list", itemsOf(type).items);
  if (shape === "Map") return generic("dict", itemsOf(type).items);
  if (shape === "Set") return generic("set", itemsOf(type).items);
  if (shape === "Option") return `${pythonName(variantsOf(type)[1].fields[0].ty)} | None`;
  const parts = fieldsOf(type).map(({ ty }) => ty);
  if (shape === "Tuple") return generic("tuple", parts);
  return isUnion(type) ? variantsOf(type).map(memberName).join(" | ") : rustName(type);
}

/**
 * Returns whether an enum is the translation of a Python union, which is named after its variants.
 * @param {Type} type
 */
function isUnion(type) {
  const names = variantsOf(type).map(({ name }) => name);
  return names.length > 1 && rustName(type).startsWith(names.join("Or"));
}

/**
 * Names a member of a Python union. The variant of a dataclass has that class's name and fields.
 * @param {Named} variant
 */
function memberName({ name, fields }) {
  if (name === "Nothing") return "None";
  const isWrapper = fields.length === 1 && fields[0].name === "value";
  return isWrapper && /^(Int|Float|Bool|Text|Timestamp|Date|Duration|Uuid)$|^(List|Set|Dict|Tuple)[A-Z]/.test(name)
    ? pythonName(fields[0].ty)
    : name;
}
