import * as pulumi from "@pulumi/pulumi";
/**
 * Makes a schematic known to the Image Factory. Its resource ID is the schematic's ID.
 */
export declare class Schematic extends pulumi.CustomResource {
    /**
     * Get an existing Schematic resource's state with the given name, ID, and optional extra
     * properties used to qualify the lookup.
     *
     * @param name The _unique_ name of the resulting resource.
     * @param id The _unique_ provider ID of the resource to lookup.
     * @param state Any extra arguments used during the lookup.
     * @param opts Optional settings to control the behavior of the CustomResource.
     */
    static get(name: string, id: pulumi.Input<pulumi.ID>, state?: SchematicState, opts?: pulumi.CustomResourceOptions): Schematic;
    /**
     * Check whether an existing Schematic resource with the given ID exists.
     *
     * @param id The _unique_ provider ID of the resource to check.
     * @param state Any extra arguments used during the lookup.
     * @param opts Optional settings to control the behavior of the CustomResource.
     */
    static exists(id: pulumi.Input<string>, state?: SchematicState, opts?: pulumi.CustomResourceOptions): pulumi.Output<boolean>;
    /** @internal */
    static readonly __pulumiType = "talos:imageFactory/schematic:Schematic";
    /**
     * Returns true if the given object is an instance of Schematic.  This is designed to work even
     * when multiple copies of the Pulumi SDK have been loaded into the same process.
     */
    static isInstance(obj: any): obj is Schematic;
    /**
     * The customization of the image as YAML: extensions, kernel arguments, overlay.
     */
    readonly schematic: pulumi.Output<string | undefined>;
    /**
     * Create a Schematic resource with the given unique name, arguments, and options.
     *
     * @param name The _unique_ name of the resource.
     * @param args The arguments to use to populate this resource's properties.
     * @param opts A bag of options that control this resource's behavior.
     */
    constructor(name: string, args?: SchematicArgs, opts?: pulumi.CustomResourceOptions);
}
export interface SchematicState {
    schematic?: pulumi.Input<string | undefined>;
}
/**
 * The set of arguments for constructing a Schematic resource.
 */
export interface SchematicArgs {
    /**
     * The customization of the image as YAML: extensions, kernel arguments, overlay.
     */
    schematic?: pulumi.Input<string | undefined>;
}
